/** Reads from the kernel what a plan is compared with: only the kinds of things that the plan can concern. */
import { errnoOf } from "../../base/errors.ts";
import { sameList } from "../../base/collections/list.ts";
import { forwardPolicies } from "../../kernel/netfilter/forward-policy.ts";
import { readSysctl } from "../../kernel/sysctl.ts";
import { TABLE_PREFIX } from "../plan/nft-table.ts";
import { type NamespacePlan, RULE_MARK } from "../plan/types.ts";
import type { Actual } from "./diff.ts";
import { beginsToForward } from "./forwarding.ts";
import { intact } from "./nft-verify.ts";
import type { OpenNamespace } from "./namespaces.ts";
import { readWireguard } from "./wireguard.ts";

/**
 * "tables": only nftables, against what was loaded last; for changes of discovery, which come in bursts.
 * "change": what the plan has and the last one had not; for a change of our own, where all else is as we left it.
 * "quick": all, with nftables as loaded last and a tunnel's entries as we left them (`fdb-cache.ts`).
 * "deep": those as the kernel lists them, too (`nft-verify.ts`).
 * "plan": nothing, where all was found right with the same plan; else "deep". For what the kernel would have told of.
 */
export type Depth = "tables" | "change" | "quick" | "deep" | "plan";

export interface SnapshotOptions {
  readonly depth: Depth;
  readonly brokenPairs: ReadonlySet<string>;
  /** Stands for the listing. */
  readonly entries?: Pick<Actual, "neighs" | "fdb"> | undefined;
}

export function snapshot(open: OpenNamespace, plan: NamespacePlan, options: SnapshotOptions): Actual {
  const { rtnl } = open;
  const ours = plan.ownership === "ours";
  const switching = plan.links.some((link) => link.kind === "vxlan");
  return {
    links: rtnl.links(),
    addrs: plan.addrs.length > 0 || ours ? rtnl.addrs() : [],
    // A host's main table may hold the whole internet, and none of it is ours.
    routes:
      plan.ownTable !== undefined ? rtnl.routes(plan.ownTable) : plan.routes.length > 0 || ours ? rtnl.routes() : [],
    rules: plan.rules.length > 0 || plan.ownTable !== undefined || ours ? rtnl.rules() : [],
    neighs: options.entries?.neighs ?? (plan.neighs.length > 0 || switching ? rtnl.neighs() : []),
    fdb: options.entries?.fdb ?? (plan.fdb.length > 0 || switching ? rtnl.fdb() : []),
    ...switches(open, plan, options.depth),
    tables: tables(open, plan, options.depth),
    brokenPairs: options.brokenPairs,
    ...(open.key === "host" && { ipsec: open.ipsec.read(false) }),
    ...(plan.wireguard && { wireguard: readWireguard(plan.wireguard, open.ns) }),
  };
}

/** Of the named links only, and of what a change of them brings with it. */
export function snapshotLinks(open: OpenNamespace, plan: NamespacePlan, links: Iterable<string>): Actual {
  return {
    links: [...links].flatMap((name) => open.rtnl.link(name) ?? []),
    addrs: [],
    routes: [],
    rules: [],
    neighs: [],
    fdb: [],
    ...switches(open, plan, "quick"),
    tables: tables(open, plan, "quick"),
    brokenPairs: new Set(),
  };
}

/**
 * The forward chains are looked at when somebody touched nftables, by passes, when other devices than before are to pass, and
 * when forwarding is to be switched on.
 */
function switches(
  open: OpenNamespace,
  plan: NamespacePlan,
  depth: Depth,
): Pick<Actual, "sysctls" | "forwarding" | "closed"> {
  const now = sysctls(open, plan);
  if (plan.passages === undefined || depth === "tables") return { sysctls: now };
  const begins = beginsToForward(plan, now, "ip") || beginsToForward(plan, now, "ip6");
  if (depth === "quick" && !begins && open.passages && sameList(open.passages, plan.passages)) return { sysctls: now };
  const closed = open.closed?.read();
  return { sysctls: now, forwarding: forwardPolicies(open.nft, RULE_MARK), ...(closed && { closed }) };
}

function sysctls(open: OpenNamespace, plan: NamespacePlan): Record<string, string | undefined> {
  const read = () => {
    const found: Record<string, string | undefined> = {};
    for (const key in plan.sysctls) found[key] = sysctlOf(key);
    return found;
  };
  return open.ns ? open.ns.run(read) : read();
}

function sysctlOf(key: string): string | undefined {
  try {
    return readSysctl(key);
  } catch (error) {
    if (errnoOf(error) === "ENOENT" || errnoOf(error) === "EINVAL") return undefined;
    throw error;
  }
}

function tables(open: OpenNamespace, plan: NamespacePlan, depth: Depth): Map<string, string | undefined> {
  const deep = depth === "deep";
  const found = new Map<string, string | undefined>();
  if (plan.tables.length === 0 && open.loaded.size === 0 && open.surveyed && !deep) return found;
  if (deep || !open.surveyed) {
    // A fresh namespace of a container has no nftables; only the host is asked at first.
    if (deep || open.key === "host") {
      for (const table of open.nft.tables()) {
        if (!table.name.startsWith(TABLE_PREFIX)) continue;
        const id = `${table.family} ${table.name}`;
        found.set(id, deep ? intact(open, id, open.stamp()) : open.loaded.get(id)?.table.body);
      }
    }
    open.surveyed = true;
    if (deep) return found;
  }
  for (const [id, { table }] of open.loaded) found.set(id, table.body);
  return found;
}
