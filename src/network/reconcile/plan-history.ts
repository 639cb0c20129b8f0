/** What the reconciler remembers about the plans of one namespace, so that it can skip comparisons. */
import { isDeepStrictEqual } from "node:util";
import type { NamespacePlan } from "../plan/types.ts";

export class PlanHistory {
  #settled: NamespacePlan | undefined;
  #applied: NamespacePlan | undefined;
  /** The plan that a full comparison confirmed. */
  #proven: NamespacePlan | undefined;
  /**
   * When the daemon last changed the tables of the proven plan: not since the comparison ("none"), since the last
   * resync ("recent"), or before that resync ("earlier").
   */
  #tableChanges: "none" | "recent" | "earlier" = "none";
  #isAltered = false;

  /** The plan that the whole namespace is believed to match. Only incremental updates need it. */
  get settled(): NamespacePlan | undefined {
    return this.#settled;
  }

  /** The last applied plan, regardless of later external changes. */
  get applied(): NamespacePlan | undefined {
    return this.#applied;
  }

  /** The plan from which a difference is drift. Undefined from `alter` until the next plan has been applied. */
  get expected(): NamespacePlan | undefined {
    return this.#isAltered ? undefined : this.#applied;
  }

  /** Records that the daemon has changed a link itself, outside of any plan. */
  alter(): void {
    this.#isAltered = true;
  }

  /**
   * Whether a resync may skip this namespace because its plan is already proven. Changed tables are verified only after
   * they have been stable for one resync: during a service update, each listing would be outdated immediately.
   */
  skipsResync(plan: NamespacePlan): boolean {
    if (this.#tableChanges === "earlier" || !isDeepStrictEqual(this.#proven, plan)) return false;
    if (this.#tableChanges === "recent") this.#tableChanges = "earlier";
    return true;
  }

  /** Records that a full comparison found no difference between the kernel and this plan. */
  prove(plan: NamespacePlan): void {
    this.#proven = plan;
    this.#tableChanges = "none";
  }

  /** Records that the namespace may have changed since it was compared. */
  doubt(): void {
    this.#proven = undefined;
  }

  /**
   * Call this before applying a plan, and call the returned function after all steps have succeeded. In between no plan
   * counts as settled, so a failure leads to a full comparison.
   */
  beginChange(
    plan: NamespacePlan,
    change: { hasSteps: boolean; isTablesOnly: boolean; isIncremental: boolean },
  ): () => void {
    const settled = this.#settled;
    const proven = this.#proven;
    const wasAltered = this.#isAltered;
    const { hasSteps, isTablesOnly, isIncremental } = change;
    this.#settled = undefined;
    if (hasSteps) this.doubt();
    return () => {
      if (hasSteps && isTablesOnly && proven) {
        this.#proven = { ...proven, tables: plan.tables };
        this.#tableChanges = "recent";
      }
      this.#applied = isTablesOnly && this.#applied ? { ...this.#applied, tables: plan.tables } : plan;
      if (wasAltered && !isTablesOnly) this.#isAltered = false;
      if (isIncremental) this.#settled = isTablesOnly ? settled : plan;
    };
  }
}
