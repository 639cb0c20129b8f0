/** Plan in, kernel changed: dump, difference, steps; one at a time per namespace. */
import { isDeepStrictEqual } from "node:util";
import { KeyedMutex } from "../../base/async.ts";
import type { Logger } from "../../base/log.ts";
import type { NamespacePlan } from "../plan/types.ts";
import { apply } from "./apply.ts";
import { planChange } from "./incremental.ts";
import { type Actual, describe, diff, diffTables, driftAmong, type RepairStep } from "./diff.ts";
import { entriesAfter, entriesChange } from "./fdb-cache.ts";
import { stepsToTake } from "./net-admin.ts";
import type { Namespaces, OpenNamespace } from "./namespaces.ts";
import { type Depth, snapshotLinks, snapshot } from "./snapshot.ts";
import { recall } from "./nft-checkpoint.ts";
import type { NamespaceKey } from "../state.ts";

/** A namespace as it should be, as it is, and what would be done about the difference. */
export interface Comparison {
  readonly plan: NamespacePlan;
  readonly actual: Actual;
  readonly steps: readonly RepairStep[];
}

export type Drifted = (key: NamespaceKey, steps: readonly RepairStep[]) => void;

/** A large table that was found altered is known no more. */
const isProven = ({ proven, loaded }: OpenNamespace, plan: NamespacePlan): boolean =>
  loaded.size === plan.tables.length && isDeepStrictEqual(proven, plan);

export class Reconciler {
  readonly #namespaces: Namespaces;
  readonly #log: Logger;
  readonly #busy = new KeyedMutex();
  /** Outer veth halves by namespace whose inner half was found missing. */
  readonly #broken = new Map<NamespaceKey, Set<string>>();
  /** Links by namespace that the kernel is about to remove by itself: deleting them would only wait for it. */
  readonly #leaving = new Map<NamespaceKey, Set<string>>();

  constructor(namespaces: Namespaces, log: Logger) {
    this.#namespaces = namespaces;
    this.#log = log;
  }

  /**
   * Brings a namespace to its plan. `plan` is called when it is this namespace's turn, so that it is never
   * older than the last one applied. Gives the steps that were taken; `drifted` is told of those that others made necessary.
   */
  async run(
    key: NamespaceKey,
    plan: () => NamespacePlan | undefined,
    depth: Depth,
    drifted?: Drifted,
  ): Promise<RepairStep[]> {
    return this.#busy.run(key, async () => {
      const open = this.#namespaces.find(key);
      const wanted = open && plan();
      if (!wanted || (depth === "plan" && isProven(open, wanted))) return [];
      const look = depth === "change" ? "quick" : depth === "plan" ? "deep" : depth;
      const steps = (depth === "change" && this.#change(open, wanted)) || this.#difference(open, wanted, look, drifted);
      if (steps.length > 0) open.proven = undefined;
      else if (look === "deep") open.proven = wanted;
      const waits = steps.some((step) => step.do === "await inner");
      const before = open.settled;
      open.settled = undefined;
      // Nothing can be put on a device that is not there: its pair comes first, then this again.
      if (steps.length > 0 && !waits) {
        open.aboutToChange();
        const problems = await apply(open, steps, this.#namespaces).catch((error) => {
          open.entries = undefined;
          throw error;
        });
        if (problems.length > 0) {
          this.#log.error("failed to apply some IPsec changes; the affected traffic is dropped", {
            problems: problems.length,
            first: problems[0],
          });
        }
        open.forget();
        this.#log.debug("reconciled", { namespace: key, steps: steps.map(describe).join("; ") });
      }
      if (!waits)
        open.applied = depth === "tables" && open.applied ? { ...open.applied, tables: wanted.tables } : wanted;
      // Only the host and the switches have much that stays as it is while one thing comes.
      if ((key === "host" || key.startsWith("overlay/")) && !waits) open.settled = depth === "tables" ? before : wanted;
      return steps;
    });
  }

  /**
   * What `run` would do now, for people who look: nothing is done, and nothing remembered of the look. Tables count as
   * they were loaded: one that was listed while somebody has just changed it would be taken for ours from then on.
   * Undefined where there is nothing to compare (yet).
   */
  async compare(key: NamespaceKey, plan: () => NamespacePlan | undefined): Promise<Comparison | undefined> {
    return this.#busy.run(key, async () => {
      const open = this.#namespaces.find(key);
      const wanted = open?.surveyed ? plan() : undefined;
      if (!open || !wanted) return undefined;
      const actual = snapshot(open, wanted, { depth: "quick", brokenPairs: this.#broken.get(key) ?? new Set() });
      const leaving = this.#leaving.get(key);
      const planned = new Set(wanted.links.map(({ name }) => name));
      const links = actual.links.filter(({ name }) => planned.has(name) || !leaving?.has(name));
      const found = { ...actual, links };
      return { plan: wanted, actual, steps: stepsToTake(diff(wanted, found), wanted, open.applied, found) };
    });
  }

  /** The steps for what is new in the plan; undefined where more than that is to be looked at. */
  #change(open: OpenNamespace, wanted: NamespacePlan): RepairStep[] | undefined {
    if (!open.settled || this.#broken.has(open.key)) return undefined;
    const change = planChange(open.settled, wanted);
    const leaving = this.#leaving.get(open.key);
    if (!change || change.plan.links.some(({ name }) => leaving?.has(name))) return undefined;
    const links = [...change.links].filter((name) => !leaving?.has(name));
    const actual = snapshotLinks(open, change.plan, links);
    if (actual.forwarding) open.passages = wanted.passages;
    return diff(change.plan, actual);
  }

  #difference(open: OpenNamespace, wanted: NamespacePlan, depth: Depth, drifted?: Drifted): RepairStep[] {
    if (depth === "tables" && open.surveyed) {
      return diffTables(wanted, { tables: new Map([...open.loaded].map(([id, { table }]) => [id, table.body])) });
    }
    if (!open.surveyed) recall(open, wanted.tables);
    const brokenPairs = this.#broken.get(open.key) ?? new Set();
    // What was done to a switch up to now is in what is listed, or voids what is known.
    if (open.key.startsWith("overlay/")) open.aboutToChange();
    const entries = depth === "quick" ? open.entries && entriesChange(open.entries, wanted) : undefined;
    const actual = snapshot(open, wanted, { depth, brokenPairs, entries: entries?.listed });
    if (actual.forwarding) open.passages = wanted.passages;
    const leaving = this.#leaving.get(open.key);
    // A name that is wanted again is no longer let go: its old link is deleted, and its new one is not hidden.
    const again = new Set(wanted.links.flatMap(({ name }) => (leaving?.delete(name) ? [name] : [])));
    const staying = leaving ? actual.links.filter((link) => !leaving.has(link.name)) : actual.links;
    const found = { ...actual, links: staying, brokenPairs: new Set([...actual.brokenPairs, ...again]) };
    const steps = stepsToTake(diff({ ...wanted, ...entries?.came }, found), wanted, open.applied, found);
    if (drifted && open.applied && steps.length > 0)
      drifted(open.key, driftAmong(steps, { ...open.applied, ...entries?.gone }, found));
    // Before the steps are taken, so that what others do meanwhile voids it.
    open.entries = entriesAfter(wanted, actual.links, steps);
    this.#broken.delete(open.key);
    return steps;
  }

  /** Leaves a link alone until `expect` is called: its namespace is about to end. */
  letGo(key: NamespaceKey, link: string): void {
    const links = this.#leaving.get(key) ?? new Set();
    this.#leaving.set(key, links.add(link));
  }

  /** Ends a namespace: nothing is reconciled in it while `job` runs, nor anything remembered of it. */
  async end(key: NamespaceKey, job: (open: OpenNamespace) => Promise<void>): Promise<void> {
    await this.#busy.run(key, async () => {
      const open = this.#namespaces.find(key);
      if (open) await job(open);
      this.#leaving.delete(key);
      this.#broken.delete(key);
    });
  }

  /** From now on a link that was let go is to be gone. */
  expect(key: NamespaceKey, link: string): void {
    const links = this.#leaving.get(key);
    if (links?.delete(link) && links.size === 0) this.#leaving.delete(key);
  }

  /** The inner halves that a sandbox waits for have lost their pair: their outer halves are to be made anew. */
  markBroken(plan: NamespacePlan, steps: readonly RepairStep[]): NamespaceKey[] {
    const touched = new Set<NamespaceKey>();
    const missing = new Set(steps.flatMap((step) => (step.do === "await inner" ? [step.name] : [])));
    for (const link of plan.links) {
      if (link.kind !== "inner" || !missing.has(link.name)) continue;
      const set = this.#broken.get(link.outer.namespace) ?? new Set();
      set.add(link.outer.name);
      this.#broken.set(link.outer.namespace, set);
      touched.add(link.outer.namespace);
    }
    return [...touched];
  }
}
