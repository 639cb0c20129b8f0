/** Turns the observations of one probe into the list of steps that `skein trace` prints. Pure. */
import {
  carrierOf,
  deliveryOf,
  type Hop,
  isPathEncrypted,
  isOutgoing,
  type ProbedPath,
  sightingAfter,
  trailOf,
  dropAt,
} from "./path.ts";
import { interception, nextHopText, routeAt, translationsOf } from "./detours.ts";
import type { TraceStep } from "./types.ts";
import { ruleOf } from "../health/evidence.ts";
import { isLossy } from "../../network/trace/protocol.ts";

const probeNames = { tcp: "a TCP SYN", udp: "a UDP datagram", icmp: "a ping" };
const replyNames = { accept: "the reply", reset: "a TCP reset", error: "an ICMP error" };

const whereOf = ({ to }: Hop, path: ProbedPath) => to.end?.name ?? to.host?.name ?? path.target.name;

export function observedSteps(path: ProbedPath): TraceStep[] {
  const { source, target, result, size } = path;
  const { passed, lost } = trailOf(path);
  const steps: TraceStep[] = [];
  const step = (where: string, what: string, ok = true) => steps.push({ where, what, ok });
  const probe = probeNames[path.protocol];
  if (result.reply === "unsent")
    return [{ where: source.name, what: `cannot send ${probe}: ${result.errno}`, ok: false }];
  step(source.name, `sends ${probe} from ${result.source}`);
  for (const hop of passed) {
    const what = describe(path, hop);
    // The way back is of interest only if the reply is lost on it.
    if (what !== undefined && (!hop.isReply || lost)) step(whereOf(hop, path), what);
  }
  const translations = translationsOf(path);
  for (const { name, text } of translations) step(name, text);
  const isDiverted = translations.some(({ field }) => field === "destination") || interception(path, { passed, lost });
  if (!lost && !deliveryOf(path) && !isDiverted) step(target.name, "arrives, as its reply shows");
  if (result.reply !== "none") {
    const detail = result.errno === "" ? "" : ` (${result.errno})`;
    step(source.name, `receives ${replyNames[result.reply]}${detail}`, result.reply === "accept");
  } else if (lost) {
    const isBlind = !lost.to.host?.report;
    step(isBlind ? source.name : whereOf(lost, path), isBlind ? "receives no reply" : describeLoss(lost), false);
  }
  const drop = lost && dropAt(path, lost);
  if (drop) step(lost.to.host?.name ?? "", `in table ${drop.table}, ${ruleOf(drop)}`, false);
  if (size && isLossy(size)) step(source.name, `${size.lost} of ${size.sent} pings are lost`, false);
  if (size && size.largest > 0 && target.host) {
    const isWhole = size.largest >= size.mtu;
    step(
      source.name,
      `pings of ${isWhole ? "" : "up to "}${size.largest} bytes return${isWhole ? "" : `, but the MTU is ${size.mtu}`}`,
      isWhole,
    );
  }
  if (size?.tcp) {
    const outcomes = { ok: "carries full-size segments", unconnected: "does not open", stalled: "opens and stalls" };
    step(
      source.host.name,
      `a TCP connection to the daemon of ${target.host?.name} on this network ${outcomes[size.tcp.state]}`,
      size.tcp.state === "ok",
    );
  }
  return steps;
}

/** Describes a completed hop. Returns undefined if nothing was seen there, or if the next hop's step says the same. */
function describe(path: ProbedPath, hop: Hop): string | undefined {
  const { to, isReply } = hop;
  const packet = isReply ? "the reply" : "the probe";
  const verb = isOutgoing(hop) ? "leaves" : "comes in";
  if (to.peer && isPathEncrypted(path)) {
    const cipher = to.host?.report?.ciphers.find(({ peer }) => peer === to.peer?.dataPath);
    const isSeen = isOutgoing(hop) ? cipher?.sent : cipher?.received;
    return isSeen ? `${carrierOf(path, hop)} ${verb} ${isOutgoing(hop) ? "for" : "from"} ${to.peer.name}` : undefined;
  }
  const seen = sightingAfter(path, hop);
  if (!seen || to.at === "tunnel") return undefined;
  if (to.at === "socket") return seen.port === 0 ? "arrives" : `arrives at port ${seen.port}`;
  const tunnel = to.peer ? `, in VXLAN ${isOutgoing(hop) ? "to" : "from"} ${to.peer.name}` : "";
  const route = to.at === "wire" ? routeAt(path, hop) : undefined;
  return `${packet} ${verb} on ${route?.device === seen.device ? nextHopText(route) : seen.device}${tunnel}`;
}

function describeLoss(hop: Hop): string {
  const packet = hop.isReply ? "the reply" : "the probe";
  if (hop.to.at === "socket") return `${packet} does not pass the input filters`;
  if (hop.to.at === "tunnel") return `${packet} does not reach the overlay's tunnel device`;
  return `${packet} ${isOutgoing(hop) ? "does not leave" : "does not come in"}`;
}
