/** Turns the observations of one probe into a verdict. Pure. */
import { HOST_PLACE, isSevere } from "../../network/trace/protocol.ts";
import { portLabel } from "./destination.ts";
import { listenerFault, stalledListenerFault } from "./listeners.ts";
import { explainLoss, keysVerdict } from "./losses.ts";
import { interception, routeFault, translationFault } from "./detours.ts";
import { segmentFault } from "./segments.ts";
import { dropAt, type Hop, hopsOf, pathEndLabel, type ProbedPath, trailOf } from "./path.ts";
import { broken, notProbed, type TraceVerdict } from "./types.ts";
import { countersText, exchangeEvidence, offloadRemedy, ruleOf } from "../health/evidence.ts";

/** Tries the possible faults from the most specific to the most general, and returns the first that applies. */
export function diagnose(path: ProbedPath): TraceVerdict {
  const trail = trailOf(path);
  const { lost } = trail;
  const own = sourceFault(path, lost !== undefined) ?? translationFault(path, trail) ?? interception(path, trail);
  if (own) return own;
  if (!lost) {
    // A TCP server that accepts the probe itself is listening, whatever the socket table says.
    const isAccepted = path.protocol === "tcp" && !path.published?.proxied;
    return (
      (isAccepted ? undefined : listenerFault(path)) ??
      stalledListenerFault(path) ??
      lossy(path) ??
      blackHole(path) ??
      tcpFails(path) ??
      segmentFault(path) ??
      success(path)
    );
  }
  return (
    listenerFault(path) ??
    policyRefusal(path) ??
    collision(path, lost) ??
    unroutable(path) ??
    routeFault(path, trail) ??
    explainLoss(path, lost)
  );
}

/** Finds a fault in the source's own network namespace that keeps its packets from reaching the target. */
function sourceFault(
  { source, target, result, isShadowed, staleMac }: ProbedPath,
  isLost: boolean,
): TraceVerdict | undefined {
  const name = pathEndLabel(source);
  const { address } = target;
  if (isShadowed) {
    const problem = `${address} belongs to ${pathEndLabel(target)}, but ${name} has that address itself, so its packets never leave`;
    return broken("container-state", problem, "remove the address from the source, or replace its container");
  }
  if (staleMac && isLost) {
    const problem = `The neighbour entry for ${address} in ${name} has ${staleMac}, which is not the MAC of ${pathEndLabel(target)}`;
    return broken("container-state", problem, "delete the entry, or replace its container");
  }
  if (result.isRoutedByPort)
    return notProbed(
      `A routing rule in ${name} selects connections by their port, which a probe cannot follow`,
      "see `ip rule` there",
    );
  if (result.reply !== "unsent" || !["EADDRINUSE", "EAGAIN"].includes(result.errno)) return undefined;
  const range = source.host.report?.accounts[source.place]?.settings["net.ipv4.ip_local_port_range"]?.replace(
    /\s+/,
    "-",
  );
  const problem = `${name} has no free local port (${result.errno}${range ? `; net.ipv4.ip_local_port_range is ${range}` : ""})`;
  return broken("ports-exhausted", problem, "find what holds so many connections, or widen the range");
}

function success(path: ProbedPath): TraceVerdict {
  const { source, target, protocol, published } = path;
  const ends = `${pathEndLabel(source)} reaches ${pathEndLabel(target)}`;
  if (path.isSubstitute) {
    const why = target.host?.whyUnobserved || `${target.name} is outside the swarm`;
    const problem = `${ends} with a ping, but UDP port ${target.port} was not probed, because the datagram could not be kept from the application (${why})`;
    return notProbed(problem, "test the port with the application's own client");
  }
  const through = published && path.entry ? ` through port ${published.port} of ${path.entry.name}` : "";
  const how = protocol === "icmp" ? " with a ping" : ` on port ${portLabel({ protocol, port: target.port })}`;
  return { status: "ok", cause: "", sentence: `${ends}${how}${through}.` };
}

/** Detects an MTU black hole: small pings return, but full-size pings are silently dropped between the hosts. */
function blackHole({ size, network, source, entry, target }: ProbedPath): TraceVerdict | undefined {
  if (!size || !network || !target.host || size.largest === 0 || size.largest >= size.mtu) return undefined;
  const carried = size.largest + network.overhead;
  const needed = size.mtu + network.overhead;
  return broken(
    "mtu",
    `Small packets arrive, but an MTU black hole between ${(entry ?? source.host).name} and ${target.host?.name} drops those over ${carried} bytes, and network ${network.name} sends up to ${needed}`,
    `raise the MTU of that path, or recreate the network with \`--opt com.docker.network.driver.mtu=${carried}\``,
  );
}

function lossy(path: ProbedPath): TraceVerdict | undefined {
  const { size, source, entry, target } = path;
  if (!size || !isSevere(size) || !target.host) return undefined;
  const hosts = [entry ?? source.host, target.host];
  const found = hosts.flatMap((host) => {
    const [drop] = Object.values(host.report?.accounts ?? {}).flatMap(({ drops }) => drops);
    const counted = countersText(host.report?.accounts[HOST_PLACE]?.counters ?? {});
    return drop
      ? `on ${host.name}, in table ${drop.table}, ${ruleOf(drop)}`
      : counted
        ? `on ${host.name}, ${counted}`
        : [];
  });
  return broken(
    "packet-loss",
    `Packets are lost between ${hosts.map(({ name }) => name).join(" and ")}: ${size.lost} of ${size.sent} pings to ${target.address} got no reply${found.length > 0 ? ` (${found.join("; ")})` : ""}`,
    "look for a congested or faulty link, or a rate limit",
  );
}

/**
 * Reports a failed test connection between the hosts. The probe's SYN is sent with a complete checksum, so only a real
 * TCP connection reveals faulty checksum or segmentation offload.
 */
function tcpFails({ size, protocol, source, entry, target, network }: ProbedPath): TraceVerdict | undefined {
  if (!size?.tcp || size.tcp.state === "ok" || protocol !== "tcp" || !target.host) return undefined;
  const from = (entry ?? source.host).name;
  const to = target.host.name;
  const { sender, text } = exchangeEvidence(size.tcp, from, to);
  // A failure to connect proves nothing, because a filter may block the test's port but not the application's.
  if (!sender && size.tcp.state === "unconnected") return undefined;
  const problem = `The probe returns, but the segments of a real TCP connection from ${from} to ${to} on network ${network?.name} are lost: ${text}`;
  return sender
    ? broken("checksum", problem, offloadRemedy(sender))
    : broken(
        "lost",
        problem,
        "possible causes are segmentation offload (`ethtool -k DEVICE`) and a device between the hosts that inspects packets",
      );
}

export function policyRefusal({ policy }: Pick<ProbedPath, "policy">): TraceVerdict | undefined {
  if (policy?.verdict !== "refused") return undefined;
  return broken("policy", `Network policy refuses the connection: ${policy.reason}`, "change the labels to allow it");
}

/**
 * Detects a loss caused by a network's subnet overlapping a route of the host. An overlap counts only on the host where
 * the packet was last seen, and only for the addresses that the packet had there.
 */
function collision(path: ProbedPath, lost: Hop): TraceVerdict | undefined {
  const { source, entry, target, network, result } = path;
  const isOverlay = network?.driver === "overlay" && !entry;
  const peers = hopsOf(path).flatMap(({ to }) => to.peer?.dataPath ?? []);
  const { host } = lost.from;
  if (dropAt(path, lost)?.table.includes(" skein") === false) return undefined;
  const arrival = host?.report?.sightings.find(
    (sighting) =>
      sighting.index === path.index && sighting.kind === "request" && sighting.at === "wire" && !sighting.outgoing,
  );
  const hasLeft = lost.through === "link" && !lost.isReply;
  const client = hasLeft ? undefined : host === source.host ? result.source : arrival?.source;
  for (const found of host?.report?.collisions ?? []) {
    const isTarget = found.address === target.address && host === (entry ?? source.host);
    // A known container's address belongs to its network, whatever the host routes.
    const isStray = isTarget && (target.place === "" || target.place === HOST_PLACE) && path.otherNetwork === "";
    // An overlap with the default route is no evidence, since that route covers every address of the source's network.
    const hidesTarget =
      isStray && (network ? found.network === network.name && found.route !== "default" : !found.isOverlay);
    const isRouted =
      peers.includes(found.address) ||
      (!isOverlay && found.address === client && (host === source.host) === (found.winner === "route"));
    const isRelevant =
      hidesTarget || (!found.isOverlay && (isRouted || (isTarget && !isOverlay && found.winner === "route")));
    if (!isRelevant) continue;
    const effect = found.winner === "network" ? `go into the network` : `leave through ${found.device}`;
    const route = found.route === "default" ? "default route" : `route to ${found.route}`;
    return broken(
      "subnet-collision",
      `Subnet ${found.subnet} of network ${found.network} collides with the ${route} (${found.device}) on ${host?.name}, so packets for ${found.address} ${effect}`,
      "recreate the network with a --subnet that is not in use",
    );
  }
  return undefined;
}

function unroutable(path: ProbedPath): TraceVerdict | undefined {
  const { source, target, network, otherNetwork, fault, result } = path;
  if (otherNetwork !== "") {
    const problem = `${target.address} is ${target.name} on network ${otherNetwork}, to which ${source.name} is not connected`;
    return broken("other-network", problem, "if they are meant to communicate, connect them to a common network");
  }
  if (result.source === "") {
    const problem = `${pathEndLabel(source)} has no route to ${target.address}`;
    return broken(
      "no-route",
      problem,
      network || source.place === HOST_PLACE
        ? "see `ip route` and `ip rule` there"
        : "connect it to a network that leads there and is not internal",
    );
  }
  if (!network || target.place !== "" || fault === "") return undefined;
  if (fault.includes("WireGuard key")) {
    return keysVerdict(`${source.host.name} lacks the WireGuard key of the host that has ${target.address}`, path);
  }
  return broken(
    "unknown-address",
    `On ${source.host.name}, ${fault}`,
    "use the target's name, or check that it is running and that its host is reachable on port 7946",
  );
}
