/** Tests WireGuard between a joining host and the leader, before a swarm that encrypts by default admits the host. */
import { Nodes } from "#proto/skein/swarm/nodes_pb.js";
import { invalid, unavailable } from "../../base/errors.ts";
import type { Channel } from "../../base/grpc/grpc.ts";
import { hostOfAddress } from "../../base/net/host-port.ts";
import { findBlockedPorts, type ProbeParty, WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Executor } from "../types.ts";
import type { StoredNode } from "./state-file.ts";

const CALL_MS = 5_000;
const PREFIX = "this swarm encrypts its networks with WireGuard, but";

export interface JoinProbeOptions {
  readonly executor: Pick<Executor, "probePorts" | "wireguardObstacle">;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

/** Throws, with the reason, unless this host has WireGuard and its port is open in both directions. */
export async function probeJoin(channel: Channel, state: StoredNode, options: JoinProbeOptions): Promise<void> {
  const { executor, clock, signal } = options;
  const probePorts = executor.probePorts?.bind(executor);
  const obstacle = executor.wireguardObstacle?.();
  if (obstacle || !probePorts) throw invalid(`${PREFIX} ${obstacle ?? "this host cannot test it"}`);
  const dataPathAddress = state.dataPathAddr || hostOfAddress(state.advertiseAddr);
  const token = state.join?.token ?? "";
  const host: ProbeParty = { probe: async (request) => ({ ...(await probePorts(request)), dataPathAddress }) };
  const leader: ProbeParty = {
    probe: async ({ run, sends }) => {
      const request = { token, run, address: sends[0]?.address ?? "" };
      const reply = await channel.client(Nodes).probeJoin(request, { timeoutMs: CALL_MS, signal });
      return { ...reply, wireguardObstacle: "" };
    },
  };
  const { blocked, failed, replies } = await findBlockedPorts([host, leader], () => ["wireguard"], clock, signal);
  for (const reason of failed.values()) throw unavailable(`failed to test UDP port ${WIREGUARD_PORT}: ${reason}`);
  if (blocked.length === 0) return;
  const nameOf = (party: ProbeParty) =>
    `${party === host ? "this host" : "the manager"} (${replies.get(party)?.dataPathAddress})`;
  const ends = blocked.map(({ from, to }) => `from ${nameOf(from)} to ${nameOf(to)}`).join(" and ");
  throw invalid(
    `${PREFIX} UDP port ${WIREGUARD_PORT} is blocked ${ends}. Allow it between all nodes, in addition to Docker's ports 2377, 7946 and 4789, and join again`,
  );
}
