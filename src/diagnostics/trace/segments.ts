/**
 * Checks that the ACK and the first data of a TCP probe arrived too, because a filter may pass the SYN and drop the
 * segments that follow it. Pure.
 */
import { HOST_PLACE, isLossy } from "../../network/trace/protocol.ts";
import { ruleOf } from "../health/evidence.ts";
import { deliveryOf, pathEndLabel, placesOf, type ProbedPath } from "./path.ts";
import { broken, notProbed, type TraceVerdict } from "./types.ts";

const segmentNames = { ack: "the ACK that completes the handshake", data: "the client's first data" };

export function segmentFault(path: ProbedPath): TraceVerdict | undefined {
  const { index, target, size } = path;
  if (!path.hasSegments || !deliveryOf(path)) return undefined;
  const arrived = target.host?.report?.accounts[target.place]?.segments ?? [];
  for (const [segment, what] of Object.entries(segmentNames)) {
    const isIt = (entry: { index: number; segment: string }) => entry.index === index && entry.segment === segment;
    if (arrived.some(isIt)) continue;
    for (const { name, place, account } of placesOf(path)) {
      const drop = account.drops.find(isIt);
      if (!drop) continue;
      return broken(
        place === HOST_PLACE ? "host-firewall" : "container-filter",
        `The SYN is answered, but a filter in ${name} drops ${what}`,
        `if the connection is meant to work, change table ${drop.table}, where ${ruleOf(drop)}`,
      );
    }
    // Each segment is sent only once, so on a lossy path its absence is no evidence of a filter.
    if (size && isLossy(size)) continue;
    return notProbed(
      `The SYN is answered, but ${what} was not seen in ${pathEndLabel(target)}`,
      "test the port with the application's own client, and look for a filter between the hosts",
    );
  }
  return undefined;
}
