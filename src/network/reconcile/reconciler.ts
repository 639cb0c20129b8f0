/**
 * Brings a network namespace to its plan: it dumps the kernel's state (`snapshot.ts`), computes the steps (`diff.ts`)
 * and applies them (`apply.ts`). Runs for the same namespace are serialized.
 */
import { KeyedMutex } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import type { NamespacePlan } from "../plan/types.ts";
import { apply } from "./apply.ts";
import { planChange } from "./incremental.ts";
import { type Actual, describeRepairStep, diff, diffTables, driftAmong, type RepairStep } from "./diff.ts";
import { entriesAfter, entriesChange } from "./fdb-cache.ts";
import { stepsToTake } from "./net-admin.ts";
import type { Namespaces, OpenNamespace } from "./namespaces.ts";
import { type Depth, snapshotLinks, snapshot } from "./snapshot.ts";
import { recall } from "./nft-checkpoint.ts";
import type { NamespaceKey } from "../state.ts";

/** A namespace's desired state, its actual state, and the steps between them. */
export interface Comparison {
  readonly plan: NamespacePlan;
  readonly actual: Actual;
  readonly steps: readonly RepairStep[];
}

export type Drifted = (key: NamespaceKey, steps: readonly RepairStep[]) => void;

export class Reconciler {
  readonly #namespaces: Namespaces;
  readonly #log: Logger;
  readonly #busy = new KeyedMutex();
  /**
   * The veth pairs to recreate. Maps the namespace and name of an outer end to the inner end that was found missing.
   */
  readonly #broken = new Map<NamespaceKey, Map<string, { readonly key: NamespaceKey; readonly name: string }>>();
  /** By namespace: links that the kernel is about to remove. Deleting them would only block until it does. */
  readonly #leaving = new Map<NamespaceKey, Set<string>>();

  constructor(namespaces: Namespaces, log: Logger) {
    this.#namespaces = namespaces;
    this.#log = log;
  }

  /**
   * Reconciles a namespace and returns the applied steps. `plan` is called under the namespace's lock, so it is never
   * older than the last applied plan. `drifted` receives the steps that external changes caused.
   */
  async run(
    key: NamespaceKey,
    plan: () => NamespacePlan | undefined,
    depth: Depth,
    drifted?: Drifted,
  ): Promise<RepairStep[]> {
    return this.#busy.run(key, async () => {
      const open = this.#namespaces.find(key);
      const desired = open && plan();
      if (!desired) return [];
      // The sizes are compared because a large table that was found modified has been removed from `loaded`.
      if (depth === "plan" && open.loaded.size === desired.tables.length && open.plans.skipsResync(desired)) return [];
      const look = depth === "change" ? "quick" : depth === "plan" ? "deep" : depth;
      const steps =
        (depth === "change" && this.#change(open, desired)) || this.#difference(open, desired, look, drifted);
      if (steps.length === 0 && look === "deep") open.plans.prove(desired);
      const finishChange = open.plans.beginChange(desired, {
        hasSteps: steps.length > 0,
        isTablesOnly: depth === "tables",
        // Only the host and overlays are large enough to benefit from incremental updates.
        isIncremental: key === "host" || key.startsWith("overlay/"),
      });
      // A missing device cannot be configured. The caller creates the pair first and runs this again.
      if (steps.some((step) => step.do === "await inner")) return steps;
      if (steps.length > 0) {
        open.aboutToChange();
        const problems = await apply(open, steps, this.#namespaces).catch((error) => {
          open.entries = undefined;
          // Forget which devices the FORWARD chains accept, so that no port is published until they are reconciled.
          open.forwardAccepts &&= [];
          throw error;
        });
        if (problems.length > 0) {
          this.#log.error("failed to apply some IPsec changes; the affected traffic is dropped", {
            problems: problems.length,
            first: problems[0],
          });
        }
        open.forget();
        this.#log.debug("reconciled", { namespace: key, steps: steps.map(describeRepairStep).join("; ") });
      }
      finishChange();
      return steps;
    });
  }

  /**
   * Dry run of `run`, without side effects. Tables are assumed to be as loaded, because fingerprinting one that was
   * just modified would make the modification count as correct. Returns undefined if there is nothing to compare yet.
   */
  async compare(key: NamespaceKey, plan: () => NamespacePlan | undefined): Promise<Comparison | undefined> {
    return this.#busy.run(key, async () => {
      const open = this.#namespaces.find(key);
      const desired = open?.surveyed ? plan() : undefined;
      if (!open || !desired) return undefined;
      const actual = snapshot(open, desired, { depth: "quick", brokenPairs: this.#brokenPairs(key) });
      const leaving = this.#leaving.get(key);
      const planned = new Set(desired.links.map(({ name }) => name));
      const links = actual.links.filter(({ name }) => planned.has(name) || !leaving?.has(name));
      const found = { ...actual, links };
      return { plan: desired, actual, steps: stepsToTake(diff(desired, found), desired, open.plans.applied, found) };
    });
  }

  /** Returns the steps for an incremental change, or undefined if a full comparison is needed. */
  #change(open: OpenNamespace, desired: NamespacePlan): RepairStep[] | undefined {
    if (!open.plans.settled || this.#broken.has(open.key)) return undefined;
    const change = planChange(open.plans.settled, desired);
    const leaving = this.#leaving.get(open.key);
    if (!change || change.plan.links.some(({ name }) => leaving?.has(name))) return undefined;
    const links = [...change.links].filter((name) => !leaving?.has(name));
    const actual = snapshotLinks(open, change.plan, links);
    if (actual.forwarding) open.forwardAccepts = desired.forwardAccepts;
    return diff(change.plan, actual);
  }

  #difference(open: OpenNamespace, desired: NamespacePlan, depth: Depth, drifted?: Drifted): RepairStep[] {
    if (depth === "tables" && open.surveyed) {
      return diffTables(desired, { tables: new Map([...open.loaded].map(([id, { table }]) => [id, table.body])) });
    }
    if (!open.surveyed) recall(open, desired.tables);
    const brokenPairs = this.#brokenPairs(open.key);
    // Earlier changes to an overlay either appear in the dump or invalidate the FDB cache. Those to the host's tables
    // must be known before a first listing is taken for correct.
    if (open.key.startsWith("overlay/") || (open.key === "host" && depth === "deep")) open.aboutToChange();
    const entries = depth === "quick" ? open.entries && entriesChange(open.entries, desired) : undefined;
    const actual = snapshot(open, desired, { depth, brokenPairs, entries: entries?.listed });
    if (actual.forwarding) open.forwardAccepts = desired.forwardAccepts;
    const leaving = this.#leaving.get(open.key);
    // A name that is planned again is no longer ignored: its old link is deleted, and its new one must be visible.
    const again = new Set(desired.links.flatMap(({ name }) => (leaving?.delete(name) ? [name] : [])));
    const staying = leaving ? actual.links.filter((link) => !leaving.has(link.name)) : actual.links;
    const found = { ...actual, links: staying, brokenPairs: new Set([...actual.brokenPairs, ...again]) };
    const steps = stepsToTake(diff({ ...desired, ...entries?.came }, found), desired, open.plans.applied, found);
    if (drifted && open.plans.expected && steps.length > 0)
      drifted(open.key, driftAmong(steps, { ...open.plans.expected, ...entries?.gone }, found));
    // Update the cache before applying the steps, so that concurrent external changes invalidate it.
    open.entries = entriesAfter(desired, actual.links, steps);
    this.#broken.delete(open.key);
    return steps;
  }

  /**
   * Returns the outer ends of the marked veth pairs whose inner end is still missing. An inner end may have been
   * missing only because its pair was about to be created, and such a pair must stay.
   */
  #brokenPairs(key: NamespaceKey): Set<string> {
    const marked = [...(this.#broken.get(key) ?? [])];
    const missing = marked.filter(([, inner]) => !this.#namespaces.find(inner.key)?.rtnl.link(inner.name));
    return new Set(missing.map(([outer]) => outer));
  }

  /** Ignores a link until `expect` is called, because its peer's namespace is about to be destroyed. */
  leaveToKernel(key: NamespaceKey, link: string): void {
    const links = this.#leaving.get(key) ?? new Set();
    this.#leaving.set(key, links.add(link));
  }

  /** Runs a namespace's teardown `job` under its lock, and discards all state about it. */
  async end(key: NamespaceKey, job: (open: OpenNamespace) => Promise<void>): Promise<void> {
    await this.#busy.run(key, async () => {
      const open = this.#namespaces.find(key);
      if (open) await job(open);
      this.#leaving.delete(key);
      this.#broken.delete(key);
    });
  }

  /** Stops ignoring a link, so that it is deleted if it still exists. */
  expect(key: NamespaceKey, link: string): void {
    const links = this.#leaving.get(key);
    if (links?.delete(link) && links.size === 0) this.#leaving.delete(key);
  }

  /** Marks the outer ends of a sandbox's missing veths for recreation. */
  markBroken(plan: NamespacePlan, steps: readonly RepairStep[]): NamespaceKey[] {
    const touched = new Set<NamespaceKey>();
    const missing = new Set(steps.flatMap((step) => (step.do === "await inner" ? [step.name] : [])));
    for (const link of plan.links) {
      if (link.kind !== "inner" || !missing.has(link.name)) continue;
      const pairs = this.#broken.get(link.outer.namespace) ?? new Map();
      pairs.set(link.outer.name, { key: plan.key, name: link.name });
      this.#broken.set(link.outer.namespace, pairs);
      touched.add(link.outer.namespace);
    }
    return [...touched];
  }
}
