/** Explains a lost probe or reply by the hop at which it was last seen. Pure. */
import { HOST_PLACE } from "../../network/trace/protocol.ts";
import { portLabel } from "./destination.ts";
import { listOf } from "./listeners.ts";
import {
  carrierOf,
  cipherAt,
  type Hop,
  isEncrypted,
  isOutgoing,
  labelOf,
  type ObservedHost,
  type ProbedPath,
  sightingAfter,
} from "./path.ts";
import { broken, type TraceVerdict } from "./types.ts";

export function explainLoss(path: ProbedPath, hop: Hop): TraceVerdict {
  const { host } = hop.to;
  if (!host?.report) return unobserved(path, hop);
  return (
    fullTable(path, hop, host) ??
    missingKeys(path, hop, host) ??
    noNextHop(path, hop, host) ??
    explanations[hop.through](path, hop, host)
  );
}

const subjectOf = ({ protocol, target }: ProbedPath) =>
  protocol === "icmp" ? "pings" : `packets to port ${portLabel({ protocol, port: target.port })}`;
const verbOf = ({ result }: ProbedPath) => (result.reply === "reset" || result.reply === "error" ? "rejects" : "drops");

function tablesHint(host: ObservedHost, place: string): string {
  const tables = host.report?.tables[place] ?? [];
  return tables.length === 0 ? "" : ` (see ${tables.length > 1 ? "tables" : "table"} ${listOf(tables)})`;
}

/** Words a firewall's drop, as a one-way block if it hits only the reply. */
function blocked(
  path: ProbedPath,
  hop: Hop,
  cause: "host-firewall" | "network-firewall",
  what: string,
  remedy: string,
) {
  const isEsp = (hop.from.peer ?? hop.to.peer) !== undefined && path.network?.encryption === "esp";
  if (hop.isReply) {
    const arrival = `The probe arrives at ${labelOf(path.target)}, but the path is blocked one way`;
    return broken(isEsp ? "esp-blocked" : "one-way", `${arrival}: ${what}`, remedy);
  }
  const problem = `${what[0]?.toUpperCase()}${what.slice(1)}${path.reversePasses ? ", in this direction only" : ""}`;
  return broken(
    isEsp ? "esp-blocked" : cause === "network-firewall" && path.reversePasses ? "one-way" : cause,
    problem,
    remedy,
  );
}

type Explanation = (path: ProbedPath, hop: Hop, host: ObservedHost) => TraceVerdict;

const explanations: Record<Hop["through"], Explanation> = {
  container(path, hop, host) {
    const end = hop.to.end ?? path.source;
    const [name, hint] = [labelOf(end), tablesHint(host, end.place)];
    const remedy = `change the container's own nftables or iptables rules${hint}`;
    const isTarget = end === path.target;
    if (hop.isReply && isTarget && hint === "" && path.protocol === "tcp") {
      const problem = `${name} listens on port ${path.target.port} but does not respond, probably because its accept queue is full`;
      return broken("backlog", problem, "check whether the application is stuck, paused or overloaded");
    }
    if (hop.isReply && !isTarget && hint === "") {
      const problem = `The reply reaches ${name} only after the timeout, or its kernel discards it`;
      return broken("no-reply", problem, "check the load of both hosts, and rp_filter in the container");
    }
    if (!hop.isReply && !isTarget && path.result.reply === "none") {
      if (path.fault !== "") return staleState(path, host);
      const problem = `The probe never leaves ${name}, because nothing responds to ARP or neighbour discovery for ${path.target.address} or its gateway`;
      return broken("unknown-address", problem, "check the address and the container's routes");
    }
    const what = hop.isReply
      ? `the replies to ${subjectOf(path)}`
      : `${isTarget ? "incoming" : "outgoing"} ${subjectOf(path)}`;
    return broken("container-filter", `A filter inside ${name} ${verbOf(path)} ${what}`, remedy);
  },

  bridge: (path, _hop, host) => staleState(path, host),

  tunnel(path, hop, host) {
    const wire = hop.to.peer ? hop.to : hop.from;
    const isOut = isOutgoing(hop);
    const sender = sightingAfter(path, { ...hop, to: wire })?.tunnelSource;
    if (!isOut && sender && host.report?.strangers.includes(sender)) {
      const problem = `${host.name} drops the VXLAN packets of ${wire.peer?.name}, because they come from ${sender} and not from its data path address ${wire.peer?.dataPath}`;
      return broken(
        "unknown-sender",
        problem,
        "remove the NAT between them, or rejoin that node with the right --data-path-addr",
      );
    }
    const isDecrypted = !isOut && path.network?.encryption === "esp" && cipherAt(wire)?.decrypted;
    const carrier = isDecrypted ? `UDP port ${path.tunnelPort} after decryption` : carrierOf(path, hop);
    const what = `a firewall on ${host.name} drops ${isOut ? "outgoing" : "incoming"} ${carrier} ${isOut ? "to" : "from"} ${wire.peer?.name}`;
    const verdict = blocked(
      path,
      hop,
      "host-firewall",
      what,
      `allow it on ${host.name}${tablesHint(host, HOST_PLACE)}`,
    );
    return isDecrypted ? { ...verdict, cause: "host-firewall" } : verdict;
  },

  local(path, hop, host) {
    const direction = isOutgoing(hop) ? "outgoing" : "incoming";
    const what = `a firewall on ${host.name} ${verbOf(path)} ${direction} ${hop.isReply ? "replies from " : ""}${carrierOf(path, hop)}`;
    return blocked(path, hop, "host-firewall", what, `allow it on ${host.name}${tablesHint(host, HOST_PLACE)}`);
  },

  forward(path, hop, host) {
    const { source, target, entry, network } = path;
    const to = entry && entry === host ? `published port ${path.published?.port}/${path.protocol}` : target.name;
    const packets = hop.isReply ? `the replies from ${to} to ${source.name}` : `packets from ${source.name} to ${to}`;
    const icc =
      !entry && network ? `, and check that network ${network.name} was not created with enable_icc=false` : "";
    const remedy = `allow them in the forward chains of ${host.name} and in skein-user${tablesHint(host, HOST_PLACE)}${icc}`;
    return blocked(path, hop, "host-firewall", `a firewall on ${host.name} ${verbOf(path)} ${packets}`, remedy);
  },

  link(path, hop, host) {
    const [sender, carrier] = [hop.from.host?.name ?? path.target.name, carrierOf(path, hop)];
    const what = `a firewall between the hosts ${verbOf(path)} ${carrier}: packets leave ${sender} and never reach ${host.name}`;
    return blocked(
      path,
      hop,
      "network-firewall",
      what,
      "allow it in both directions in the routers and security groups between them",
    );
  },
};

function staleState({ network, fault, source }: ProbedPath, host: ObservedHost): TraceVerdict {
  const detail = fault !== "" && host === source.host ? ` (${fault})` : "";
  const problem = `Network ${network?.name} does not forward the packet on ${host.name}${detail}`;
  return broken("overlay-state", problem, `run \`skein show network ${network?.name}\` there to see what is missing`);
}

function fullTable(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  const { through, to } = hop;
  // VXLAN packets are not tracked.
  if (through === "link" || (through === "tunnel" && !isEncrypted(path))) return undefined;
  const overlay = [path.network?.id, `network ${path.network?.name} on ${host.name}`];
  const owners = {
    container: [[to.end?.place, to.end && labelOf(to.end)]],
    bridge: [overlay],
    tunnel: [[HOST_PLACE, host.name]],
    local: [[HOST_PLACE, host.name]],
    forward: [[HOST_PLACE, host.name], ["ingress-sbox", `the routing mesh on ${host.name}`], overlay],
  }[through];
  for (const [place = "", owner] of owners) {
    const size = host.report?.fullTables[place];
    if (size === undefined) continue;
    const problem = `The conntrack table of ${owner} is full (${size} entries) and drops new connections`;
    return broken(
      "conntrack-full",
      problem,
      `raise net.netfilter.nf_conntrack_max on ${host.name}, or find what opens so many`,
    );
  }
  return undefined;
}

function noNextHop(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  if (hop.to.at !== "wire" || !isOutgoing(hop)) return undefined;
  const address = hop.to.peer?.dataPath ?? (hop.isReply ? path.result.source : path.address);
  const nextHop = host.report?.unreachable[address];
  if (nextHop === undefined) return undefined;
  const name = hop.to.peer ? `${hop.to.peer.name} (${address})` : address;
  if (nextHop === "") return broken("no-route", `${host.name} has no route to ${name}`, "add one on that host");
  const silent = nextHop === address ? name : `Gateway ${nextHop}, which leads to ${name},`;
  const problem = `${silent} does not respond to ARP or neighbour discovery from ${host.name}`;
  return broken("host-down", problem, "check that it is up and connected");
}

function missingKeys(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  if (hop.through !== "tunnel" || !isEncrypted(path)) return undefined;
  const wire = hop.to.peer ? hop.to : hop.from;
  const cipher = cipherAt(wire);
  if (!cipher || (isOutgoing(hop) ? cipher.hasSendKey : !cipher.wrongKey || cipher.decrypted)) return undefined;
  const task = isOutgoing(hop) ? "encrypt packets for" : "decrypt the packets of";
  return keysVerdict(`${host.name} lacks the key to ${task} ${wire.peer?.name} on network ${path.network?.name}`, path);
}

export const keysVerdict = (problem: string, { network }: ProbedPath): TraceVerdict =>
  broken(
    "encryption-keys",
    problem,
    `check that both hosts reach a manager and each other on port 7946, and compare KEYS in \`skein show network ${network?.name}\` on both`,
  );

/** The trail ends where nothing could watch, so the sentence lists what remains possible. */
function unobserved(path: ProbedPath, hop: Hop): TraceVerdict {
  const { target, source, result, protocol } = path;
  const far = hop.to.host;
  const name = labelOf(target);
  const blind = far ? ` (${far.whyUnobserved})` : "";
  const port = portLabel({ protocol, port: path.entry ? (path.published?.port ?? 0) : target.port });
  if (result.reply === "reset" || result.reply === "error") {
    const problem =
      protocol === "icmp"
        ? `A router or firewall rejects pings to ${name}`
        : `${name} or a firewall before it refuses port ${port}`;
    return broken(
      "refused",
      `${problem}${blind}`,
      "check that something listens there and that no filter or network policy rejects it",
    );
  }
  const sender = hop.from.host?.name ?? source.name;
  if (path.pingPasses) {
    const problem = `${name} responds to pings but not on port ${port}${blind}`;
    return broken("no-reply", problem, "look for a filter or a network policy that covers this port");
  }
  const left = hop.from.at === "socket" ? "was sent" : `leaves ${sender}`;
  const problem = `The probe ${left} and no reply comes back from ${name}${blind}`;
  const open = `check that ${far?.name ?? target.address} is up and that ${carrierOf(path, hop)} is open`;
  return broken(
    "no-reply",
    problem,
    `${open} ${hop.from.peer ? "in both directions between the hosts" : "on the way"}`,
  );
}
