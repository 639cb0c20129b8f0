/** What a look is made of. */
import type { EngineEvent } from "../types.ts";
import type { ControlChange } from "./task-index.ts";

export interface RowSource {
  readonly ids: () => readonly string[];
  readonly row: (id: string) => { readonly id: string } | undefined;
  /** Rows that a change of the store concerns; undefined: perhaps all. */
  readonly touched: (change: ControlChange) => readonly string[] | undefined;
  /** Those that an event of this host concerns. */
  readonly heard?: (event: EngineEvent) => readonly string[] | undefined;
  /** Reads figures that change by themselves; afterwards all rows may be others. */
  readonly sample?: () => Promise<void>;
  /** Nobody looks any more. */
  readonly close?: () => Promise<void>;
  /** Time went by: what rows say of the last hour may be otherwise. */
  readonly aged?: () => void;
}
