/** What the stack routes send to the page. */
import type { PlanView } from "../../engine/inspect/types.ts";

export interface StackComparison {
  readonly services: readonly {
    readonly name: string;
    /** Absent for a new service. Both specs have the defaults filled in. */
    readonly before?: unknown;
    readonly after: unknown;
    readonly changed: boolean;
    /** Tasks can be replaced without a change of the spec: a job runs again, and a rebuilt image rolls out. */
    readonly plan?: PlanView;
  }[];
  /** The networks that would be created. */
  readonly networks: readonly string[];
  /** The secrets and configs that would be created or get new content. */
  readonly contents: readonly { readonly kind: "secret" | "config"; readonly name: string; readonly isNew: boolean }[];
  /** Services of the stack that are not in the file. */
  readonly others: readonly string[];
  /** What the CLI printed about the file, such as the keys that it ignores. */
  readonly warnings: readonly string[];
}

export interface StackExport {
  readonly file: string;
  /** The settings that the file cannot express, and that deploying it would therefore change. */
  readonly omitted: readonly string[];
}
