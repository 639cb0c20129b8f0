/**
 * What a plan has and the last one had not, where that is no more than bridges and their ports that came or went. Pure. A host
 * has as many of them as users like, and a new one is no reason to look at the others.
 */
import { isDeepStrictEqual } from "node:util";
import { commonStart } from "../../base/collections/list.ts";
import type { NamespacePlan, PlannedLink } from "../plan/types.ts";

export interface PlanChange {
  /** The new things only; all tables and passages. */
  readonly plan: NamespacePlan;
  /** Links to be looked at: new ones, those that were planned until now, bridges that get a port. */
  readonly links: ReadonlySet<string>;
}

const isBridgeOrPort = (link: PlannedLink): boolean => link.kind === "bridge" || link.kind === "veth";
const others = ["routes", "rules", "neighs", "fdb", "ownTable", "ipsec"] as const;

/** Undefined where everything is to be compared. */
export function planChange(before: NamespacePlan, wanted: NamespacePlan): PlanChange | undefined {
  if (others.some((part) => !isDeepStrictEqual(before[part], wanted[part]))) return undefined;
  const same = commonStart(before.links, wanted.links);
  const left = new Map(before.links.slice(same).map((link) => [link.name, link]));
  const fresh = new Map<string, PlannedLink>();
  const masters = new Set<string>();
  for (const link of wanted.links.slice(same)) {
    const was = left.get(link.name);
    left.delete(link.name);
    if (was === link || (was && isDeepStrictEqual(was, link))) continue;
    if (was || !isBridgeOrPort(link)) return undefined;
    fresh.set(link.name, link);
    if (link.kind === "veth") masters.add(link.master);
  }
  for (const link of left.values()) if (!isBridgeOrPort(link)) return undefined;
  const links = wanted.links.filter(({ name }) => fresh.has(name) || masters.has(name));
  const sysctls: Record<string, string> = {};
  for (const path in wanted.sysctls) {
    const value = wanted.sysctls[path];
    if (value !== undefined && before.sysctls[path] !== value) sysctls[path] = value;
  }
  const nothing = { routes: [], rules: [], neighs: [], fdb: [] };
  const { ownTable: _, ipsec: __, ...rest } = wanted;
  return {
    plan: { ...rest, ...nothing, links, addrs: wanted.addrs.filter(({ link }) => fresh.has(link)), sysctls },
    links: new Set([...fresh.keys(), ...left.keys(), ...masters]),
  };
}
