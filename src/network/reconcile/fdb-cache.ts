/**
 * Neighbour and FDB entries of a switch's tunnels as we left them. There are two for each container of the other hosts, and the kernel
 * tells who touches them: so they are not listed for a change of our own, and only those are compared that came or went. Pure.
 */
import { isDeepStrictEqual } from "node:util";
import { changesBetween } from "../../base/collections/list.ts";
import type { Link } from "../../kernel/types.ts";
import type { TunnelEntries } from "../plan/fdb.ts";
import type { NamespacePlan, PlannedLink } from "../plan/types.ts";
import type { Actual, RepairStep } from "./diff.ts";

export interface KnownEntries extends TunnelEntries {
  readonly tunnels: readonly PlannedLink[];
  /** Of the tunnels, by name. */
  readonly indexes: ReadonlyMap<string, number>;
}

/** Of the entries, no more than differ between what is known and a plan. */
export interface EntriesChange {
  readonly gone: TunnelEntries;
  readonly came: TunnelEntries;
  /** Those that are gone, as the kernel has them still. */
  readonly listed: Pick<Actual, "neighs" | "fdb">;
}

const tunnelsOf = ({ links }: NamespacePlan): PlannedLink[] => links.filter(({ kind }) => kind === "vxlan");

/** What is known once these steps are taken; nothing where there is no tunnel, or one is made or changed by them. */
export function entriesAfter(
  plan: NamespacePlan,
  links: readonly Link[],
  steps: readonly RepairStep[],
): KnownEntries | undefined {
  const tunnels = tunnelsOf(plan);
  const isTunnel = (name: string) => tunnels.some((tunnel) => tunnel.name === name);
  const changesOne = (step: RepairStep) =>
    step.do === "add link" ? isTunnel(step.link.name) : step.do === "change link" && isTunnel(step.name);
  if (tunnels.length === 0 || steps.some(changesOne)) return undefined;
  const indexes = new Map(links.filter(({ name }) => isTunnel(name)).map(({ name, index }) => [name, index]));
  return { tunnels, indexes, neighs: plan.neighs, fdb: plan.fdb };
}

/** Undefined where all of them are to be compared. */
export function entriesChange(known: KnownEntries, plan: NamespacePlan): EntriesChange | undefined {
  if (!isDeepStrictEqual(known.tunnels, tunnelsOf(plan))) return undefined;
  const neighs = changesBetween(known.neighs, plan.neighs);
  const fdb = changesBetween(known.fdb, plan.fdb);
  const kept = ({ link }: { link: string }) => ({ link: known.indexes.get(link) ?? 0, permanent: true });
  return {
    gone: { neighs: neighs.gone, fdb: fdb.gone },
    came: { neighs: neighs.came, fdb: fdb.came },
    listed: {
      neighs: neighs.gone.map((neigh) => ({ ...neigh, ...kept(neigh), state: "permanent" })),
      fdb: fdb.gone.map((entry) => ({ ...entry, ...kept(entry), owner: "self" })),
    },
  };
}
