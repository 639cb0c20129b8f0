/** Dumps the kernel state that a plan is compared with, limited to the kinds of object that the plan covers. */
import { errnoOf } from "../../base/errors.ts";
import { sameList } from "../../base/collections/list.ts";
import { hostForwardPolicies, userChainExists } from "../../kernel/netfilter/forward-chains.ts";
import type { ForwardPolicy, UserJump } from "../../kernel/netfilter/forward-policy.ts";
import { readSysctl } from "../../kernel/sysctl.ts";
import { hasKernelFeature } from "../../kernel/feature.ts";
import type { Link } from "../../kernel/types.ts";
import { TABLE_PREFIX } from "../plan/nft-table.ts";
import { type NamespacePlan, RULE_MARK } from "../plan/types.ts";
import type { Actual } from "./diff.ts";
import { beginsToForward, chainsWithoutJump } from "./forwarding.ts";
import { intact } from "./nft-verify.ts";
import type { OpenNamespace } from "./namespaces.ts";
import { readWireguard } from "./wireguard.ts";

/**
 * How much is compared:
 * - "tables": only nftables, against the last load. For discovery changes, which come in bursts.
 * - "change": only what is new since the last plan. For the daemon's own changes.
 * - "quick": everything, but nftables and tunnel entries come from caches (`fdb-cache.ts`).
 * - "deep": everything, as the kernel lists it (`nft-verify.ts`).
 * - "plan": nothing if the same plan was already verified, otherwise "deep". Relies on the kernel's change
 *   notifications.
 */
export type Depth = "tables" | "change" | "quick" | "deep" | "plan";

export interface SnapshotOptions {
  readonly depth: Depth;
  readonly brokenPairs: ReadonlySet<string>;
  /** Cached entries to use instead of a dump. */
  readonly entries?: Pick<Actual, "neighs" | "fdb"> | undefined;
}

export function snapshot(open: OpenNamespace, plan: NamespacePlan, options: SnapshotOptions): Actual {
  const { rtnl } = open;
  const ours = plan.ownership === "ours";
  const switching = plan.links.some((link) => link.kind === "vxlan");
  const links = rtnl.links();
  return {
    links,
    unfiltered: unfilteredPorts(open, plan, links),
    addrs: plan.addrs.length > 0 || ours ? rtnl.addrs() : [],
    // The host's main table may hold a full BGP feed, and Skein owns none of it.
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

function unfilteredPorts({ rtnl }: OpenNamespace, plan: NamespacePlan, links: readonly Link[]): Link[] {
  const names = new Set(plan.links.flatMap((link) => (link.kind === "veth" && link.filtersLoopback ? link.name : [])));
  if (names.size === 0 || !hasKernelFeature("loopbackFilter")) return [];
  return links.filter(({ name, index }) => names.has(name) && !rtnl.hasLoopbackFilter(index));
}

/** Dumps only the named links and what changing them requires. */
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
 * Reads the planned sysctls and the FORWARD chains. The chains are read only after an external nftables change, during
 * resyncs, when the set of devices changed, or when forwarding is about to be enabled.
 */
function switches(
  open: OpenNamespace,
  plan: NamespacePlan,
  depth: Depth,
): Pick<Actual, "sysctls" | "forwarding" | "closed" | "withoutJump"> {
  const now = sysctls(open, plan);
  if (plan.forwardAccepts === undefined || depth === "tables") return { sysctls: now };
  const begins = beginsToForward(plan, now, "ip") || beginsToForward(plan, now, "ip6");
  if (depth === "quick" && !begins && open.forwardAccepts && sameList(open.forwardAccepts, plan.forwardAccepts))
    return { sysctls: now };
  const closed = open.closed?.read();
  const isStarting = open.forwardAccepts === undefined;
  const scope = !plan.isDenialPolicy ? "none" : isStarting ? "any" : "afterJump";
  const forwarding = hostForwardPolicies(open.nft, RULE_MARK, scope);
  const withoutJump = dueJumps(open, forwarding, isStarting);
  return { sysctls: now, forwarding, withoutJump, ...(closed && { closed }) };
}

/**
 * Returns the jumps to `DOCKER-USER` that should be added now. If that chain exists, it may have rules, so the jump is
 * added immediately. Otherwise `UserChainDelay` decides.
 */
function dueJumps(open: OpenNamespace, forwarding: readonly ForwardPolicy[], isStarting: boolean): UserJump[] {
  const missing = chainsWithoutJump(forwarding, isStarting);
  const withTarget = missing.filter((chain) => userChainExists(open.nft, chain));
  if (withTarget.length === missing.length) {
    open.userChainDelay?.cancel();
    return missing;
  }
  // On a busy host, firewalld can pause for seconds during a reload. It has this table while it reloads, which is used
  // only as a hint to extend the delay.
  const isReloading = open.nft.tables().some(({ name }) => name === "firewalld_policy_drop");
  const withoutTarget = missing.filter((chain) => !withTarget.includes(chain));
  const due = open.userChainDelay?.due(withoutTarget, { changes: open.foreignChanges, isReloading, isStarting }) ?? [];
  return [...withTarget, ...due.map((chain) => ({ ...chain, createsChain: true }))];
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
    // A container's new namespace has no tables, so only the host is listed at first.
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
