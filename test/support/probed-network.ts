/** The hosts' side of port probes, in memory. As on a real host, a datagram is lost unless its receiver already listens. */
import { type PortProbeReply, type PortProbeRequest, probeKey } from "../../src/base/net/port-probe.ts";

/** Hosts are identified by their number in the run. */
export function probedNetwork(drops: (from: number, to: number, channel: string) => boolean) {
  const listeners = new Map<string, Set<string>>();
  return ({ run, self, sends }: PortProbeRequest): PortProbeReply => {
    const passed = listeners.get(`${run} ${self}`) ?? new Set();
    listeners.set(`${run} ${self}`, passed);
    const address = `10.0.0.${self + 1}`;
    const reply = { address, dataPathAddress: address, wireguardObstacle: "", passed: [...passed] };
    for (const { to, channel } of sends) {
      const witness = channel === "gossip-tcp" ? passed : listeners.get(`${run} ${to}`);
      if (!drops(self, to, channel)) witness?.add(probeKey(self, to, channel));
    }
    return reply;
  };
}
