/** Tests WireGuard between a joining host and the leader, before a swarm that encrypts by default admits the host. */
import { Nodes } from "#proto/skein/swarm/nodes_pb.js";
import { invalid, unavailable } from "../../base/errors.ts";
import type { Channel } from "../../base/grpc/grpc.ts";
import { hostOfAddress } from "../../base/net/host-port.ts";
import { findBlockedPorts, type ProbeChannel, type ProbeParty, WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Executor } from "../types.ts";
import type { NatTerms } from "./certificate-client.ts";
import type { HostAddresses } from "./own-address.ts";
import type { StoredNode } from "./state-file.ts";

const CALL_MS = 5_000;
const PREFIX = "this swarm encrypts its networks with WireGuard, but";

export interface JoinProbeOptions {
  readonly executor: Pick<Executor, "probePorts" | "wireguardObstacle">;
  readonly hostAddresses?: HostAddresses | undefined;
  readonly clock: Clock;
  readonly signal: AbortSignal;
}

/**
 * Returns whether this host must join as a node behind NAT. Throws, with the reason, unless it has WireGuard, reaches the
 * leader's port, and gets packets back.
 */
export async function probeJoin(
  channel: Channel,
  state: StoredNode,
  { admitsNat, natObstacle }: NatTerms,
  { executor, hostAddresses, clock, signal }: JoinProbeOptions,
): Promise<boolean> {
  const probePorts = executor.probePorts?.bind(executor);
  const obstacle = executor.wireguardObstacle?.();
  if (obstacle || !probePorts) throw invalid(`${PREFIX} ${obstacle ?? "this host cannot test it"}`);
  const dataPathAddress = state.dataPathAddr || hostOfAddress(state.advertiseAddr);
  const token = state.join?.token ?? "";
  let seen = "";
  const host: ProbeParty = { probe: async (request) => ({ ...(await probePorts(request)), dataPathAddress }) };
  const leader: ProbeParty = {
    probe: async ({ run, sends: [send] }) => {
      const request = { token, run, address: send?.address ?? "", asReply: send?.channel === "wireguard-reply" };
      const reply = await channel.client(Nodes).probeJoin(request, { timeoutMs: CALL_MS, signal });
      seen = reply.seen;
      return { ...reply, wireguardObstacle: "" };
    },
  };
  const probe = async (probed: ProbeChannel) => {
    const result = await findBlockedPorts([host, leader], () => [probed], clock, signal);
    for (const reason of result.failed.values())
      throw unavailable(`failed to test UDP port ${WIREGUARD_PORT}: ${reason}`);
    return result;
  };
  const { blocked, replies } = await probe("wireguard");
  if (blocked.length === 0) return false;
  const dialsOut = blocked.every(({ to }) => to === host);
  // A router that translates passes replies. Without one, the firewall may drop them too.
  const isTranslated = hostAddresses?.all().includes(seen) === false;
  if (dialsOut && admitsNat && (isTranslated || (await probe("wireguard-reply")).blocked.length === 0)) return true;
  const nameOf = (party: ProbeParty) =>
    `${party === host ? "this host" : "the manager"} (${replies.get(party)?.dataPathAddress})`;
  // Behind NAT, only the way out needs to be opened.
  const ends = blocked
    .filter(({ from }) => from === host || !(admitsNat && isTranslated))
    .map(({ from, to }) => `from ${nameOf(from)} to ${nameOf(to)}`)
    .join(" and ");
  const nat = dialsOut && natObstacle ? `. If this host is behind NAT: ${natObstacle}` : "";
  const remedy =
    admitsNat && isTranslated
      ? "Open it on all nodes that are not behind NAT"
      : "Allow it between all nodes, in addition to Docker's ports 2377, 7946 and 4789";
  throw invalid(`${PREFIX} UDP port ${WIREGUARD_PORT} is blocked ${ends}. ${remedy}, and join again${nat}`);
}
