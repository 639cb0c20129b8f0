/** Turns the blocked data paths that nodes report into findings. Pure. */
import type { BlockedPath } from "#proto/docker/swarmkit/objects_pb.js";
import { WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import { shown } from "../../base/text.ts";
import { finding, type FindingSubject } from "./findings.ts";
import { type BrokenLink, endsOf, groupLinks, type LinkGroup } from "./links.ts";
import type { Finding } from "./types.ts";

export interface ReportedPath extends Pick<BlockedPath, "network" | "encryption" | "direction"> {
  readonly reporter: FindingSubject;
  readonly peer: FindingSubject;
}

export function linksOf({ reporter, peer, direction }: ReportedPath): BrokenLink[] {
  const outbound = { from: reporter, to: peer, isDirected: true };
  const inbound = { from: peer, to: reporter, isDirected: true };
  if (direction === "both") return [outbound, inbound];
  if (direction === "inbound") return [inbound];
  return [{ ...outbound, isDirected: direction === "outbound" }];
}

function transportOf(encryption: string, port: number): { readonly traffic: string; readonly needs: string } {
  if (encryption === "esp") {
    return { traffic: "encrypted overlay traffic", needs: `ESP (IP protocol 50) and UDP port ${port}` };
  }
  if (encryption === "wireguard") return { traffic: "WireGuard overlay traffic", needs: `UDP port ${WIREGUARD_PORT}` };
  return { traffic: "overlay traffic", needs: `UDP port ${port}` };
}

/** `port` is the swarm's data path port. `complete` can add what only its caller knows. */
export function pathFindings(
  paths: readonly ReportedPath[],
  port: number,
  complete = (found: Finding, _group: LinkGroup, _encryption: string) => found,
): Finding[] {
  return [...Map.groupBy(paths, ({ encryption }) => encryption)].flatMap(([encryption, same]) => {
    const { traffic, needs } = transportOf(encryption, port);
    const networks = shown([...new Set(same.map(({ network }) => network))].sort());
    return groupLinks(same.flatMap(linksOf)).map((group) => {
      const found = finding("path-blocked", group.center, {
        what: `${traffic} ${endsOf(group)} is blocked${group.direction === "both" ? " in both directions" : ""}`,
        why: `the hosts respond, but probes on network ${networks} are lost`,
        key: `${encryption}/${group.direction}`,
        traffic: needs,
        ends: endsOf(group),
      });
      return complete(found, group, encryption);
    });
  });
}
