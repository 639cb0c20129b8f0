/** Finds where another program's NAT rule, or a route, diverted a probe from its expected path. Pure. */
import { hostOfAddress } from "../../base/net/host-port.ts";
import { HOST_PLACE } from "../../network/trace/protocol.ts";
import { translationText } from "../health/evidence.ts";
import {
  deliveryOf,
  destinationAt,
  dropAt,
  type Hop,
  hopsOf,
  isOutgoing,
  pathEndLabel,
  type ProbedPath,
  placesOf,
  sightingAfter,
  sightingsAfter,
  type Trail,
} from "./path.ts";
import { broken, type TraceVerdict } from "./types.ts";

const RULE_REMEDY = "if that is not intended, remove the rule or exempt these packets from it";
const ROUTE_REMEDY = "if that is not intended, correct `ip route` and `ip rule` there";

/** Lists the address translations that other programs applied to the probe, its reply and their tunnel packets. */
export function translationsOf(path: ProbedPath) {
  const tunnelEnds = hopsOf(path).flatMap(({ to }) => to.peer?.dataPath ?? []);
  return placesOf(path).flatMap(({ account, ...place }) =>
    account.translations
      .filter(({ index, from }) => index === path.index || (index < 0 && tunnelEnds.includes(hostOfAddress(from))))
      .map((translation) => {
        const packet = translation.index < 0 ? "tunnel packet" : translation.isReply ? "reply" : "probe";
        return { ...translation, ...place, text: translationText(translation, packet) };
      }),
  );
}

export function translationFault(path: ProbedPath, { lost }: Trail): TraceVerdict | undefined {
  const delivery = deliveryOf(path);
  const isDropped = lost && dropAt(path, lost)?.table.includes(" skein") === false;
  const found = translationsOf(path).find(({ field, to, host, place, index, isReply }) => {
    if (index < 0 || isReply) return lost && !isDropped;
    if (field === "source") {
      const isMasquerade = place === HOST_PLACE && host.report?.addresses.includes(to.replace(/^\[|\]?:\d+$/g, ""));
      return lost && !isDropped && !isMasquerade && path.result.reply !== "reset";
    }
    if (delivery) return path.result.reply === "reset" && !isDropped && delivery.port !== path.target.port;
    return lost || path.target.host?.report;
  });
  if (!found) return undefined;
  const outcome = lost ? "the connection fails" : `something other than ${pathEndLabel(path.target)} replies`;
  const verdict = broken("translation", `In ${found.name}, ${found.text}, and ${outcome}`, RULE_REMEDY);
  // A diverted probe that got a reply is inconclusive, because a transparent proxy may pass the connection on.
  return lost || path.entry ? verdict : { ...verdict, status: "unknown" };
}

/** Detects a device between the hosts that changed the probe's port, or replied in place of the target. */
export function interception(path: ProbedPath, { lost }: Trail): TraceVerdict | undefined {
  const link = hopsOf(path).find(({ through, to }) => through === "link" && to.at === "wire" && !to.peer);
  const left = link && sightingAfter(path, { ...link, to: link.from });
  if (!link?.to.host?.report || !left || deliveryOf(path)) return undefined;
  const came = sightingAfter(path, link);
  const { name } = link.to.host;
  const remedy = "if that is not intended, look for NAT or a proxy between the hosts";
  if (came && came.port !== left.port)
    return broken(
      "translation",
      `The probe leaves ${link.from.host?.name} for port ${left.port}, and reaches ${name} at port ${came.port}`,
      remedy,
    );
  if (came || lost) return undefined;
  return {
    ...broken("translation", `The probe to ${left.address} gets a reply, but was not seen on ${name}`, remedy),
    status: "unknown",
  };
}

export const nextHopText = ({ device, gateway }: { device: string; gateway: string }): string =>
  `${device}${gateway && ` via ${gateway}`}`;

/** Returns the route of a hop that leaves a container or host, and the devices on which the packet was seen leaving. */
export function routeAt(path: ProbedPath, hop: Hop) {
  const { host, at, end } = hop.to;
  if (!host || !isOutgoing(hop) || (at !== "wire" && at !== "interface")) return undefined;
  const address = destinationAt(path, hop);
  const route = host.report?.accounts[end?.place ?? HOST_PLACE]?.routes[address];
  const exits = sightingsAfter(path, hop).map(({ device }) => device);
  return route && { ...route, address, exits, name: end ? pathEndLabel(end) : host.name };
}

/**
 * Detects a packet that left its container through an unexpected device, such as a VPN's, and so bypassed the next
 * checkpoint.
 */
function strayExit(
  path: ProbedPath,
  hop: Hop,
  lost: Hop,
  { name, address, exits }: NonNullable<ReturnType<typeof routeAt>>,
) {
  if (exits.length === 0) return undefined;
  if (hop.isReply) {
    const arrivals = sightingsAfter(path, { ...hop, isReply: false }).map(({ device }) => device);
    if (arrivals.length === 0 || exits.some((exit) => arrivals.includes(exit))) return undefined;
    const problem = `${name} routes the reply for ${address} through ${exits[0]}, although the probe came in on ${arrivals[0]}, and it is lost`;
    return broken("route", problem, ROUTE_REMEDY);
  }
  const { host } = path.source;
  const isOnHost = host.report?.sightings.some(({ index, place }) => index === path.index && place === HOST_PLACE);
  if (lost.through !== "forward" || isOnHost) return undefined;
  const problem = `${name} routes the probe for ${address} through ${exits[0]}, and it is not seen on ${host.name}`;
  return broken("lost", problem, "possible causes are that route and whatever the device leads to");
}

/**
 * Checks whether the last routing decision before a loss was at fault. The network beyond that point can be blamed only
 * if the packet took the expected route.
 */
export function routeFault(path: ProbedPath, { passed, lost }: Trail): TraceVerdict | undefined {
  if (!lost) return undefined;
  const hop = routeAt(path, lost) ? lost : passed.at(-1);
  const route = hop && routeAt(path, hop);
  if (!hop || !route || (hop === lost && dropAt(path, lost))) return undefined;
  const { name, address, device, gateway, attached, exits, others } = route;
  const packet = hop.isReply ? "reply" : "probe";
  // Check the container's route first. The host's route is irrelevant if the packet never reached the host.
  const last = passed.at(-1);
  const lastRoute = last?.to.end && routeAt(path, last);
  const stray = last && lastRoute && strayExit(path, last, lost, lastRoute);
  if (stray) return stray;
  // A task's replies to clients of the routing mesh follow Skein's own routing rule, so they are no detour.
  if (hop.to.end && hop.isReply && path.entry && path.published?.isMesh) return undefined;
  if (device === "" && exits.length === 0)
    return hop.to.end && hop.isReply
      ? broken("no-route", `${name} has no route back to ${address}`, ROUTE_REMEDY)
      : undefined;
  const isUsual = exits.length === 0 || exits.includes(device);
  const other = others.find((otherRoute) => exits.includes(otherRoute.device));
  const taken = isUsual ? nextHopText(route) : other ? `${nextHopText(other)} (table ${other.table})` : exits[0];
  const isDirect = isUsual
    ? attached.includes(device) && gateway === ""
    : exits.some((exit) => attached.includes(exit));
  const carriesPings = isUsual && (hop.to.peer ? path.hostResponds : path.pingPasses);
  const problem = `${name} routes the ${packet} for ${address} through ${taken}`;
  if (attached.length > 0 && !isDirect && !carriesPings)
    return broken(
      "route",
      `${problem}, although that address is on the subnet of ${attached[0]}, and it is lost`,
      ROUTE_REMEDY,
    );
  const { hiddenDefault } = route;
  const precedence = hiddenDefault ? `, ahead of its default route through ${nextHopText(hiddenDefault)}` : "";
  const isUnresolved = !hop.to.end && exits.length === 0 && hop.to.host?.report?.unreachable[address];
  if (isUnresolved && attached.length === 0 && (gateway === "" || hiddenDefault)) {
    const fault = gateway === "" ? "that route has no gateway, and nothing on the link" : "that gateway never";
    return broken("route", `${problem}${precedence}, but ${fault} answers ARP or neighbour discovery`, ROUTE_REMEDY);
  }
  if (hiddenDefault && isUsual && !carriesPings && lost.through === "link" && path.result.reply === "none") {
    const possible = "possible causes are that route (`ip route`), a filter beyond it, and a destination that is down";
    return broken("lost", `${problem}${precedence}, and it is not seen again`, possible);
  }
  if ((isUsual && !other) || dropAt(path, lost) || path.result.reply !== "none") return undefined;
  const doubt =
    isUsual && other
      ? `or by a routing rule through ${nextHopText(other)} (table ${other.table})`
      : `unlike its other packets for that address`;
  return broken(
    "lost",
    `${problem}, ${doubt}, and it is not seen again`,
    "possible causes are that route (`ip rule`) and a filter beyond it",
  );
}
