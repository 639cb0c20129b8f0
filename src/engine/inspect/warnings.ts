/** Derives the warnings of `skein show` from the rest of the status. Pure. */
import type { StatusView } from "./types.ts";

/** Drop reasons that indicate a problem between nodes, rather than ordinary delay or loss. */
const significantDrops: Readonly<Record<string, string>> = {
  undecryptable: "packets could not be decrypted: the sender may be outside the swarm or have different keys",
  streamUndecryptable: "streams could not be decrypted: the sender may be outside the swarm or have different keys",
  streamPlain: "streams were not encrypted",
  badVersion: "nodes use a different protocol version",
};

export function warningsOf(
  status: Omit<StatusView, "warnings">,
  gossip:
    | {
        readonly members: readonly { readonly address: string; readonly state: string; readonly sinceMs: number }[];
        readonly dropped: Readonly<Record<string, number>>;
        readonly counters: Readonly<Record<string, number>>;
        readonly keys: readonly unknown[];
        readonly health: number;
      }
    | undefined,
): string[] {
  const { swarm, kernel, paths, refusedTunnels } = status;
  const found: string[] = [];
  if (swarm.error) found.push(`swarm: ${swarm.error}`);
  if (swarm.state !== "inactive" && swarm.state !== "active") found.push(`this node's swarm state is ${swarm.state}`);
  for (const node of swarm.nodes ?? []) {
    const name = node.hostname || node.id;
    if (node.state !== "ready") found.push(`node ${name} (${node.address}) is ${node.state}`);
    else if (node.availability !== "active") found.push(`node ${name} is set to ${node.availability}`);
    if (node.reachable === false) found.push(`manager ${name} (${node.address}) is not reachable`);
  }
  const managers = swarm.nodes?.filter(({ role }) => role !== "worker").length ?? 0;
  if (managers > 0 && managers % 2 === 0)
    found.push(`${managers} managers tolerate no more failures than ${managers - 1}`);
  if (gossip) {
    if (gossip.keys.length === 0) found.push("gossip is waiting for its keys: no manager has sent any yet");
    const alive = new Set(gossip.members.flatMap(({ address, state }) => (state === "alive" ? [address] : [])));
    for (const { address, state } of gossip.members) {
      // A restarted daemon has a new member name, and the old one is remembered for a while.
      if (alive.has(address)) continue;
      if (state === "suspect")
        found.push(`${address} is not responding to gossip; its tasks get no new connections from this node`);
      if (state === "dead") found.push(`gossip has declared ${address} dead`);
    }
    if (gossip.health > 0) {
      found.push(
        `this node is missing gossip responses (health score ${gossip.health}, 0 is healthy); it may be overloaded or partitioned`,
      );
    }
    if (gossip.counters.udpBlocked)
      found.push("a gossip peer responds on TCP but not on UDP 7946; check whether UDP is blocked");
    for (const [reason, message] of Object.entries(significantDrops)) {
      const count = gossip.dropped[reason] ?? 0;
      if (count > 0) found.push(`gossip: ${count} ${message}`);
    }
  }
  for (const { host, mtu, expected } of paths) {
    if (mtu === null) found.push(`${host} does not respond to echo requests; its path MTU is unknown`);
    else if (mtu < expected)
      found.push(`packets of more than ${mtu} bytes do not reach ${host} (${expected} expected)`);
  }
  const { strangers, elsewhere, from } = refusedTunnels ?? { strangers: 0, elsewhere: 0, from: [] };
  if (strangers > 0) {
    const sources = from.map(({ host, packets }) => `${host} (${packets})`).join(", ");
    found.push(
      `${strangers} VXLAN packets came from hosts outside of the swarm and were dropped${sources && `: ${sources}`}`,
    );
  }
  if (elsewhere > 0) {
    found.push(`${elsewhere} VXLAN packets were dropped: they arrived on an interface without the data path address`);
  }
  for (const { namespace, differences } of kernel.differences) {
    found.push(`${namespace} differs from the desired state: ${differences.join("; ")}`);
  }
  return found;
}
