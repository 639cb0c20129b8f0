/** Where the store keeps its objects for good. etcd in production, memory in tests. */
import { SkeinError } from "../../base/errors.ts";
import type { AnyObject, ObjectKind } from "./objects.ts";
import type { Write } from "./transaction.ts";

/** An object as the backend tells it; no object = removed at that revision. */
export interface Entry {
  readonly kind: ObjectKind;
  readonly id: string;
  readonly revision: bigint;
  /** Reads the object; called only for what is not known already. */
  readonly object: () => AnyObject | undefined;
}

/** `applied: false` = somebody else changed one of the objects first; the store catches up to `revision` and tries again. */
export interface CommitResult {
  readonly applied: boolean;
  readonly revision: bigint;
}

/** More bytes than the backend takes in one commit. Nothing was written. */
export class TooLarge extends SkeinError {
  constructor() {
    super("invalid", "the change is too large for the swarm store");
  }
}

/** A write was sent and not confirmed: it may have been applied, or may still be. Any other error means that it was not. */
export class OutcomeUnknown extends SkeinError {
  constructor(reason: string) {
    super(
      "unavailable",
      `the change was sent but not confirmed (${reason}), so its outcome is unknown: check before you retry`,
    );
  }
}

/**
 * `revision`: up to here everything was told. `complete`: the entries are all there is, what is not among them is gone
 * (the history between was compacted away).
 */
export type OnEntries = (entries: Entry[], revision: bigint, complete: boolean) => void;

export interface StoreBackend {
  load(): Promise<{ revision: bigint; entries: Entry[] }>;
  /** All writes or none, on stable storage when it resolves. Throws `TooLarge`, `OutcomeUnknown`. */
  commit(writes: Write[]): Promise<CommitResult>;
  /**
   * Tells every change after `revision`, also our own, in order.
   */
  watch(revision: bigint, onEntries: OnEntries): () => void;
}
