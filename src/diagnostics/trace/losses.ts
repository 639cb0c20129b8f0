/** Explains why a probe or its reply was lost. A cause is named only if a rule, counter or setting proves it. Pure. */
import { HOST_PLACE } from "../../network/trace/protocol.ts";
import { portLabel } from "./destination.ts";
import { nextHopText, routeAt } from "./detours.ts";
import { listOf } from "./listeners.ts";
import {
  carrierOf,
  cipherAt,
  destinationAt,
  type Hop,
  isPathEncrypted,
  isOutgoing,
  pathEndLabel,
  type ObservedHost,
  type ProbedPath,
  sightingAfter,
  dropAt,
} from "./path.ts";
import { broken, type TraceVerdict, notProbed } from "./types.ts";
import { checksumErrors, countersText, offloadRemedy, risen, ruleOf } from "../health/evidence.ts";
import { shellWord } from "../../base/quoting.ts";

export function explainLoss(path: ProbedPath, hop: Hop): TraceVerdict {
  const { host } = hop.to;
  if (!host?.report) return unobserved(path, hop);
  return (
    fullTable(path, hop, host) ??
    missingKeys(path, hop, host) ??
    noNextHop(path, hop, host) ??
    unknownSender(path, hop, host) ??
    droppedByRule(path, hop, host) ??
    discardedByKernel(path, hop, host) ??
    unexplained(path, hop, host)
  );
}

const subjectOf = ({ protocol, target }: ProbedPath) =>
  protocol === "icmp" ? "pings" : `packets to port ${portLabel({ protocol, port: target.port })}`;
const verbOf = ({ result }: ProbedPath) => (result.reply === "reset" || result.reply === "error" ? "rejects" : "drops");

/** Builds the verdict for a firewall's drop. If only the reply was dropped, the path is reported as blocked one way. */
function blocked(
  path: ProbedPath,
  hop: Hop,
  cause: "host-firewall" | "network-firewall",
  what: string,
  remedy: string,
) {
  const isEsp = (hop.from.peer ?? hop.to.peer) !== undefined && path.network?.encryption === "esp";
  if (hop.isReply) {
    const arrival = `The probe arrives at ${pathEndLabel(path.target)}, but the path is blocked one way`;
    return broken(isEsp ? "esp-blocked" : "one-way", `${arrival}: ${what}`, remedy);
  }
  const problem = `${what[0]?.toUpperCase()}${what.slice(1)}${path.reversePasses ? ", in this direction only" : ""}`;
  return broken(
    isEsp ? "esp-blocked" : cause === "network-firewall" && path.reversePasses ? "one-way" : cause,
    problem,
    remedy,
  );
}

const wireOf = (hop: Hop) => (hop.to.peer ? hop.to : hop.from);

/** Detects VXLAN packets that were dropped because their source address belongs to no known node. */
function unknownSender(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  const wire = wireOf(hop);
  const sender =
    hop.through === "tunnel" && !isOutgoing(hop) && sightingAfter(path, { ...hop, to: wire })?.tunnelSource;
  if (!sender || !host.report?.strangers.includes(sender)) return undefined;
  const problem = `${host.name} drops the VXLAN packets of ${wire.peer?.name}, because they come from ${sender} and not from its data path address ${wire.peer?.dataPath}`;
  return broken(
    "unknown-sender",
    problem,
    "remove the NAT between them, or rejoin that node with the right --data-path-addr",
  );
}

function droppedByRule(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  const drop = dropAt(path, hop);
  if (!drop) return undefined;
  const { source, target, entry, network } = path;
  const evidence = `(see table ${drop.table}), where ${ruleOf(drop)}`;
  if (/ skein-(?:policy|egress)$/.test(drop.table) && drop.chain !== "dropped") {
    const remedy = `change the labels to allow it ${evidence}`;
    return broken("policy", `Network policy on ${host.name} refuses the connection`, remedy);
  }
  if (hop.through === "bridge") {
    const problem = `Network ${network?.name} drops the packet on ${host.name} ${evidence}`;
    return broken(
      "overlay-state",
      problem,
      `run \`skein show network ${shellWord(network?.name ?? "NETWORK")}\` there`,
    );
  }
  if (hop.through === "container") {
    const end = hop.to.end ?? source;
    const what = hop.isReply
      ? `the replies to ${subjectOf(path)}`
      : `${end === target ? "incoming" : "outgoing"} ${subjectOf(path)}`;
    const remedy = `if they are meant to pass, change the container's own nftables or iptables rules ${evidence}`;
    return broken("container-filter", `A filter inside ${pathEndLabel(end)} ${verbOf(path)} ${what}`, remedy);
  }
  const firewall = (what: string, remedy = `allow it on ${host.name} ${evidence}`) =>
    blocked(path, hop, "host-firewall", `a firewall on ${host.name} ${what}`, remedy);
  const direction = isOutgoing(hop) ? "outgoing" : "incoming";
  if (hop.through === "local")
    return firewall(
      `${verbOf(path)} ${direction} ${hop.isReply ? "replies from " : ""}${carrierOf(path, hop)}`,
      `if it is meant to pass, allow it on ${host.name} ${evidence}`,
    );
  if (hop.through === "tunnel") {
    const wire = wireOf(hop);
    const isDecrypted = !isOutgoing(hop) && network?.encryption === "esp" && cipherAt(wire)?.decrypted;
    const carrier = isDecrypted ? `UDP port ${path.tunnelPort} after decryption` : carrierOf(path, hop);
    const verdict = firewall(`drops ${direction} ${carrier} ${isOutgoing(hop) ? "to" : "from"} ${wire.peer?.name}`);
    return isDecrypted ? { ...verdict, cause: "host-firewall" } : verdict;
  }
  const to = entry && entry === host ? `published port ${path.published?.port}/${path.protocol}` : target.name;
  const packets = hop.isReply ? `the replies from ${to} to ${source.name}` : `packets from ${source.name} to ${to}`;
  const isOwn = / skein/.test(drop.table);
  const remedy = isOwn
    ? `Skein isolates networks that are internal, separate or have enable_icc=false ${evidence}`
    : `if this client is meant to have access, allow them on ${host.name} ${evidence}`;
  return firewall(`${verbOf(path)} ${packets}`, remedy);
}

/** The namespace in which a hop ends, and its name. */
function namespaceAt(path: ProbedPath, hop: Hop, host: ObservedHost) {
  const end = hop.through === "container" ? (hop.to.end ?? path.source) : undefined;
  const place = end?.place ?? (hop.through === "bridge" ? path.network?.id : HOST_PLACE) ?? "";
  return { end, place, name: end ? pathEndLabel(end) : host.name, account: host.report?.accounts[place] };
}

function discardedByKernel(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  const { end, name, account } = namespaceAt(path, hop, host);
  if (!account || hop.through === "link") return undefined;
  const { counters, settings } = account;
  const forwarding = path.address.includes(":") ? "net.ipv6.conf.all.forwarding" : "net.ipv4.ip_forward";
  if (hop.through === "forward" && settings[forwarding] === "0") {
    const remedy = `run \`sysctl -w ${forwarding}=1\` there, and find what sets it, such as a file in /etc/sysctl.d`;
    return broken("forwarding", `${name} does not forward packets, because ${forwarding} is 0`, remedy);
  }
  const isAnswering = hop.isReply && (end ?? hop.from.end) === path.target;
  if (isAnswering && path.protocol === "icmp" && settings["net.ipv4.icmp_echo_ignore_all"] === "1")
    return notProbed(`${name} ignores pings, because net.ipv4.icmp_echo_ignore_all is 1`, "trace a port instead");
  const overflows = isAnswering && risen(counters, /ListenOverflows$/);
  if (overflows) {
    const problem = `${name} listens on port ${path.target.port} but does not respond, because its accept queue is full (${overflows})`;
    return broken("backlog", problem, "check whether the application is stuck, paused or overloaded");
  }
  const checksums = risen(counters, checksumErrors);
  if (checksums) {
    const sender =
      wireOf(hop).peer?.name ?? (host === path.source.host ? path.target.host?.name : path.source.host.name);
    const problem = `${name} receives the packets and discards them for wrong checksums (${checksums})`;
    return broken("checksum", problem, offloadRemedy(sender ?? host.name));
  }
  const reversed = risen(counters, /ReversePathFilter$/);
  if (!reversed) return undefined;
  const problem = `${name} discards the packets, because its route to their source leads out of another interface (${reversed})`;
  return broken("rp-filter", problem, "correct that route, or set rp_filter to 2 for the interface");
}

/** Describes how the packet left at the start of a hop, such as " through eth0 via 192.0.2.1". */
function exitOf(path: ProbedPath, hop: Hop): string {
  const before = { ...hop, to: hop.from };
  const route = routeAt(path, before);
  const device = sightingAfter(path, before)?.device;
  return device ? ` through ${route?.device === device ? nextHopText(route) : device}` : "";
}

function betweenHosts(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict {
  const sender = hop.from.host?.name ?? path.target.name;
  const carrier = carrierOf(path, hop);
  const tried = hop.to.peer ? host.dataPath : destinationAt(path, { ...hop, to: hop.from });
  if (hop.from.host === host && !hop.isReply && hop.to.at === "wire") {
    const problem = `The probe leaves ${host.name}${exitOf(path, hop)} for ${tried}, which NAT maps to that same host, and does not come back`;
    return broken(
      "lost",
      problem,
      "possible causes are a router without hairpin NAT and its firewall; use the service's name or the host's own address",
    );
  }
  // The host pings were sent to the far end of the tunnel, so their result applies only to a tunnel's hop.
  const hostResponds = hop.to.peer ? path.hostResponds : undefined;
  const trail = `packets leave ${sender} and never reach ${host.name}`;
  const filters = "a firewall or security group between the hosts";
  if (hostResponds) {
    const what = `${carrier} to ${tried} is lost between the hosts, although pings pass: ${trail}`;
    return blocked(path, hop, "network-firewall", what, `look for ${filters}, or a hypervisor that claims the port`);
  }
  const isForeign = hop.to.peer && host.report?.addresses.length && !host.report.addresses.includes(tried);
  const facts = [
    ...(hostResponds === false ? ["pings between the hosts get no reply either"] : []),
    ...(isForeign ? [`${host.name} does not have that address`] : []),
  ];
  return broken(
    "lost",
    `The ${hop.isReply ? "reply" : "probe"} was last seen as ${carrier} to ${tried}: ${[trail, ...facts].join(", and ")}`,
    `possible causes are an advertised or data path address that ${sender} cannot reach, a wrong route, and ${filters}`,
  );
}

/** Says where the packet was last seen, what is ruled out, and what remains possible. */
function unexplained(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict {
  if (hop.through === "link") return betweenHosts(path, hop, host);
  if (hop.through === "bridge") return staleState(path, host);
  const { end, place, name, account } = namespaceAt(path, hop, host);
  if (end && end !== path.target && !hop.isReply && path.result.reply === "none") {
    if (path.fault !== "") return staleState(path, host);
    const problem = `The probe never leaves ${name}, and no rule there dropped it`;
    return broken(
      path.target.place === "" ? "unknown-address" : "lost",
      problem,
      `check its routes, and that ${path.target.address} or its gateway responds to ARP or neighbour discovery`,
    );
  }
  const tables = host.report?.tables[place] ?? [];
  const untraced = account?.isTraced ? tables.filter((table) => /^(?:iptables-legacy|netdev) /.test(table)) : tables;
  const counted = countersText(account?.counters ?? {});
  const facts = [
    ...(account?.isTraced ? ["no traced nftables rule dropped it"] : []),
    counted || "no drop counter rose",
  ];
  const possible = [
    ...(untraced.length > 0 ? [`the rules of ${untraced.length > 1 ? "tables" : "table"} ${listOf(untraced)}`] : []),
    ...(hop.isReply && end === path.source ? ["a reply that came after the timeout"] : []),
    ...(hop.through === "tunnel" && !isOutgoing(hop) ? [`another owner of UDP port ${path.tunnelPort}`] : []),
    ...(routeAt(path, hop)?.others ?? []).map(
      (route) => `a route in table ${route.table}${route.device && ` through ${nextHopText(route)}`}`,
    ),
    "a route or policy rule",
    "a tc or BPF filter",
  ];
  const packet = hop.isReply ? "reply" : "probe";
  const peer = wireOf(hop).peer;
  const address = peer
    ? `${carrierOf(path, hop)} ${isOutgoing(hop) ? "to" : "from"} ${peer.dataPath}`
    : `for ${hop.isReply ? destinationAt(path, hop) : path.address}`;
  const outcome = verbOf(path) === "rejects" ? "is rejected" : "goes no further";
  const problem = `The ${packet} (${address}) was last seen in ${name}, and ${outcome}: ${account ? facts.join(", and ") : "its kernel was not read"}`;
  return broken("lost", problem, `possible causes are ${listOf(possible)}`);
}

function staleState({ network, fault, source }: ProbedPath, host: ObservedHost): TraceVerdict {
  const detail = fault !== "" && host === source.host ? ` (${fault})` : "";
  const problem = `Network ${network?.name} does not forward the packet on ${host.name}${detail}`;
  return broken(
    "overlay-state",
    problem,
    `run \`skein show network ${shellWord(network?.name ?? "NETWORK")}\` there to see what is missing`,
  );
}

/** Detects a full conntrack table in one of the namespaces that the hop crosses. */
function fullTable(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  const { through, to } = hop;
  // VXLAN packets are not tracked.
  if (through === "link" || (through === "tunnel" && !isPathEncrypted(path))) return undefined;
  const overlay = [path.network?.id, `network ${path.network?.name} on ${host.name}`];
  const owners = {
    container: [[to.end?.place, to.end && pathEndLabel(to.end)]],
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
  const address = destinationAt(path, hop);
  const nextHop = host.report?.unreachable[address];
  if (nextHop === undefined) return undefined;
  const name = hop.to.peer ? `${hop.to.peer.name} (${address})` : address;
  if (nextHop === "") return broken("no-route", `${host.name} has no route to ${name}`, "add one on that host");
  const silent = nextHop === address ? name : `Gateway ${nextHop}, which leads to ${name},`;
  const problem = `${silent} does not respond to ARP or neighbour discovery from ${host.name}`;
  return broken("host-down", problem, "check that it is up and connected");
}

function missingKeys(path: ProbedPath, hop: Hop, host: ObservedHost): TraceVerdict | undefined {
  if (hop.through !== "tunnel" || !isPathEncrypted(path)) return undefined;
  const wire = wireOf(hop);
  const cipher = cipherAt(wire);
  if (!cipher || (isOutgoing(hop) ? cipher.hasSendKey : !cipher.wrongKey || cipher.decrypted)) return undefined;
  const task = isOutgoing(hop) ? "encrypt packets for" : "decrypt the packets of";
  return keysVerdict(`${host.name} lacks the key to ${task} ${wire.peer?.name} on network ${path.network?.name}`, path);
}

export const keysVerdict = (problem: string, { network }: ProbedPath): TraceVerdict =>
  broken(
    "encryption-keys",
    problem,
    `check that both hosts reach a manager and each other on port 7946, and compare KEYS in \`skein show network ${shellWord(network?.name ?? "NETWORK")}\` on both`,
  );

/** Explains a loss at a point that no agent could observe. The verdict can only list the possible causes. */
function unobserved(path: ProbedPath, hop: Hop): TraceVerdict {
  const { target, source, result, protocol } = path;
  const far = hop.to.host;
  const name = pathEndLabel(target);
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
  const exit = hop.from.peer ? undefined : exitOf(path, hop);
  const left = hop.from.at === "socket" ? "was sent" : `leaves ${sender}${exit ?? ""}`;
  const problem = `The probe ${left} and no reply comes back from ${name}${blind}`;
  const open = `check ${exit ? "that this is the right interface, " : ""}that ${far?.name ?? target.address} is up and that ${carrierOf(path, hop)} is open`;
  return broken(
    "no-reply",
    problem,
    `${open} ${hop.from.peer ? "in both directions between the hosts" : "on the way"}`,
  );
}
