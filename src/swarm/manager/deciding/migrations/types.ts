import type { MigrationName } from "../../../specs/schema-version.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectKind, ObjectOf } from "../../../store/objects.ts";

/** `put` creates the object, or replaces the one that was read from the view. */
export type MigrationWrite = {
  [K in ObjectKind]: { readonly kind: K; readonly put: ObjectOf<K> } | { readonly kind: K; readonly remove: string };
}[ObjectKind];

export interface Migration {
  readonly name: MigrationName;
  /** What it does, for the log. */
  readonly description: string;
  /** Set if every supported release knows it. It then completes before a term, and the loops never see the old records. */
  readonly precedesLoops?: true;
  /**
   * Set if the previous release reads and maintains the new records. They are then written before each term, without
   * waiting for the other managers, so the loops need not ask `isMigrated`. It holds only while no earlier one waits.
   */
  readonly writesEarly?: true;
  /**
   * The writes that remain, at most one for each object. It must be pure, and yield nothing for what is done already.
   *
   * It runs inside each transaction, so it sees all that the loops and users have written. A transaction applies the
   * first writes and may end after any of them: write a new record before the one that it replaces is removed.
   */
  remaining(view: Reader): Iterable<MigrationWrite>;
}
