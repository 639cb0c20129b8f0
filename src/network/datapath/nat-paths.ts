/** Sends the echoes by which `plan/nat.ts` chooses paths. The peers' kernels reply, even while their daemons are down. */
import { type EchoSocket, echoSocket } from "../../kernel/sockets/icmp-probe.ts";
import type { NetNs } from "../../kernel/types.ts";
import {
  endpointToTry,
  firstChoice,
  nextChoice,
  type NatPathChoice,
  pathsToProbe,
  relaysBetween,
  tunnelledHosts,
} from "../plan/nat.ts";
import { type HostEndpoint, insideAddress } from "../plan/wireguard.ts";
import type { WireguardHost } from "../types.ts";

const ECHO_BYTES = 64;

interface ProbedHost {
  choice: NatPathChoice;
  /** By path. They stay open, so that a late reply counts in the next round. */
  readonly sockets: Map<string, EchoSocket>;
}

export interface PathRound {
  /** The hosts that are now reached on another path. */
  readonly moved: readonly WireguardHost[];
  /** The endpoints to try next, by public key. */
  readonly endpoints: ReadonlyMap<string, HostEndpoint>;
}

export class NatPaths {
  readonly #hosts = new Map<string, ProbedHost>();
  #ns: NetNs | undefined;

  /** Resumes the path that the previous daemon used. */
  restore(publicKey: string, relay: string): void {
    this.#hosts.set(publicKey, { choice: firstChoice(relay), sockets: new Map() });
  }

  choiceFor(publicKey: string): NatPathChoice | undefined {
    return this.#hosts.get(publicKey)?.choice;
  }

  /** Reads the replies to the last round, and sends the next echoes from the WireGuard namespace. */
  round(ns: NetNs, self: WireguardHost, hosts: readonly WireguardHost[]): PathRound {
    if (ns !== this.#ns) this.#closeSockets();
    this.#ns = ns;
    const peers = new Map(tunnelledHosts(hosts, self).map((host) => [host.publicKey, host]));
    for (const [publicKey, probed] of this.#hosts) {
      if (peers.has(publicKey)) continue;
      closeExcept(probed, []);
      this.#hosts.delete(publicKey);
    }
    const from = insideAddress(self.publicKey);
    const managers = hosts.filter(({ isManager }) => isManager);
    const moved: WireguardHost[] = [];
    const endpoints = new Map<string, HostEndpoint>();
    for (const [publicKey, peer] of peers) {
      const probed: ProbedHost = this.#hosts.get(publicKey) ?? { choice: firstChoice(), sockets: new Map() };
      this.#hosts.set(publicKey, probed);
      const { choice: before, sockets } = probed;
      const relays = relaysBetween(managers, self, peer);
      if (sockets.size > 0) {
        const replies = new Map(sockets.entries().map(([path, socket]) => [path, socket.read().replies.length > 0]));
        probed.choice = nextChoice(before, relays, replies);
        if (probed.choice.relay !== before.relay) moved.push(peer);
        const endpoint = endpointToTry(probed.choice, self, peer);
        if (endpoint) endpoints.set(publicKey, endpoint);
      }
      const paths = pathsToProbe(probed.choice, relays);
      closeExcept(probed, paths);
      for (const path of paths)
        sockets
          .getOrInsertComputed(path, () => echoSocket({ ns, from, to: insideAddress(publicKey, path) }))
          .send(ECHO_BYTES);
    }
    return { moved, endpoints };
  }

  clear(): void {
    this.#closeSockets();
    this.#hosts.clear();
  }

  #closeSockets(): void {
    for (const probed of this.#hosts.values()) closeExcept(probed, []);
  }
}

function closeExcept({ sockets }: ProbedHost, paths: readonly string[]): void {
  for (const [path, socket] of sockets) {
    if (paths.includes(path)) continue;
    socket[Symbol.dispose]();
    sockets.delete(path);
  }
}
