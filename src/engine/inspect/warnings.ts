/** Derives this host's problems from the rest of its status. They are the warnings of `skein show`. Pure. */
import type { HostProblem, StatusView } from "./types.ts";

/** Drop reasons that indicate a problem between nodes, rather than ordinary delay or loss. */
const significantDrops: Readonly<Record<string, string>> = {
  undecryptable: "packets could not be decrypted: the sender may be outside the swarm or have different keys",
  streamUndecryptable: "streams could not be decrypted: the sender may be outside the swarm or have different keys",
  streamPlain: "streams were not encrypted",
  badVersion: "nodes use a different protocol version",
};

type Status = Omit<StatusView, "warnings" | "problems">;

export interface GossipStatus {
  readonly members: readonly { readonly address: string; readonly state: string; readonly sinceMs: number }[];
  readonly dropped: Readonly<Record<string, number>>;
  readonly counters: Readonly<Record<string, number>>;
  readonly keys: readonly unknown[];
  readonly health: number;
}

export const problem = (
  check: HostProblem["check"],
  level: HostProblem["level"],
  text: string,
  remedy = "",
): HostProblem => ({ check, level, text, remedy });

export const GOSSIP_REMEDY = "Allow TCP and UDP port 7946 between all nodes.";
export const DAEMON_LOG = "`journalctl -u skeind`";

export const problemsOf = (status: Status, gossip: GossipStatus | undefined): HostProblem[] => [
  ...membershipProblems(status.swarm),
  ...(gossip ? gossipProblems(gossip) : []),
  ...networkProblems(status),
];

function membershipProblems({ error, state }: Status["swarm"]): HostProblem[] {
  const found: HostProblem[] = [];
  const remedy = state === "locked" ? "Run `docker swarm unlock` on it." : `See ${DAEMON_LOG} on it.`;
  if (error) found.push(problem("nodes", "bad", `swarm: ${error}`, remedy));
  if (state !== "inactive" && state !== "active") {
    found.push(problem("nodes", "bad", `this node's swarm state is ${state}`, remedy));
  }
  return found;
}

/** What a manager knows about the nodes. `watch/findings.ts` reports the same with more detail. */
export function nodeWarnings(nodes: Status["swarm"]["nodes"] = []): string[] {
  const found: string[] = [];
  for (const node of nodes) {
    const name = node.hostname || node.id;
    if (node.state !== "ready") found.push(`node ${name} (${node.address}) is ${node.state}`);
    else if (node.availability !== "active") found.push(`node ${name} is set to ${node.availability}`);
    if (node.reachable === false) found.push(`manager ${name} (${node.address}) is not reachable`);
  }
  return [...found, ...[evenManagers(nodes.filter(({ role }) => role !== "worker").length) ?? []].flat()];
}

export const evenManagers = (managers: number): string | undefined =>
  managers > 0 && managers % 2 === 0
    ? `${managers} managers tolerate no more failures than ${managers - 1}`
    : undefined;

/** A busy host misses responses now and then, and the counters never go down, so most of these are only `info`. */
function gossipProblems(gossip: GossipStatus): HostProblem[] {
  const found: HostProblem[] = [];
  const add = (level: HostProblem["level"], text: string, remedy = "") =>
    found.push(problem("gossip", level, text, remedy));
  if (gossip.keys.length === 0) {
    add("warn", "gossip is waiting for its keys: no manager has sent any yet", "Check that a manager is reachable.");
  }
  const alive = new Set(gossip.members.flatMap(({ address, state }) => (state === "alive" ? [address] : [])));
  for (const { address, state } of gossip.members) {
    // A restarted daemon has a new member name, and the old one is remembered for a while.
    if (alive.has(address)) continue;
    if (state === "suspect") {
      add("info", `${address} is not responding to gossip; its tasks get no new connections from this node`);
    }
    if (state === "dead") add("warn", `gossip has declared ${address} dead`, `Start that host. ${GOSSIP_REMEDY}`);
  }
  if (gossip.health > 0) {
    const score = `health score ${gossip.health}, 0 is healthy`;
    add("info", `this node is missing gossip responses (${score}); it may be overloaded or partitioned`);
  }
  if (gossip.counters.udpBlocked) {
    add("info", "a gossip peer responds on TCP but not on UDP 7946; check whether UDP is blocked");
  }
  for (const [reason, message] of Object.entries(significantDrops)) {
    const count = gossip.dropped[reason] ?? 0;
    if (count > 0) add("info", `gossip: ${count} ${message}`);
  }
  return found;
}

function networkProblems({ kernel, paths, refusedTunnels }: Status): HostProblem[] {
  const found: HostProblem[] = [];
  for (const { host, mtu, expected } of paths) {
    if (mtu === null) {
      found.push(problem("mtu", "info", `${host} does not respond to echo requests; its path MTU is unknown`));
    } else if (mtu < expected) {
      const text = `packets of more than ${mtu} bytes do not reach ${host} (${expected} expected)`;
      const remedy = `Overlay networks have adapted. Set the interface's MTU to ${mtu}, or raise it along the path.`;
      found.push(problem("mtu", "warn", text, remedy));
    }
  }
  const { strangers, elsewhere, from } = refusedTunnels ?? { strangers: 0, elsewhere: 0, from: [] };
  if (strangers > 0) {
    const sources = from.map(({ host, packets }) => `${host} (${packets})`).join(", ");
    const text = `${strangers} VXLAN packets came from hosts outside of the swarm and were dropped${sources && `: ${sources}`}`;
    const remedy = "If the sender is a node behind NAT, rejoin it with `--data-path-addr`. Otherwise block it.";
    // Senders are remembered for an hour.
    found.push(problem("host", from.length > 0 ? "warn" : "info", text, remedy));
  }
  if (elsewhere > 0) {
    const text = `${elsewhere} VXLAN packets were dropped: they arrived on an interface without the data path address`;
    found.push(problem("host", "warn", text, "Route traffic for the data path address to the interface that has it."));
  }
  // These are changes in progress, or are repaired within 30 seconds.
  for (const { namespace, differences } of kernel.differences) {
    found.push(problem("host", "info", `${namespace} differs from the desired state: ${differences.join("; ")}`));
  }
  return found;
}
