/** The interface through which a watch topic provides its rows. */
import type { EngineEvent } from "../../engine/types.ts";
import type { ControlChange } from "./task-index.ts";

export interface RowSource {
  readonly ids: () => readonly string[];
  readonly row: (id: string) => { readonly id: string } | undefined;
  /** The rows that a store change affects; undefined means possibly all. */
  readonly touched: (change: ControlChange) => readonly string[] | undefined;
  /** The rows that a local event affects. */
  readonly touchedByEvent?: (event: EngineEvent) => readonly string[] | undefined;
  /** Samples continuously changing statistics. Any row may differ afterwards. */
  readonly sample?: () => Promise<void>;
  /** Called when the last reader leaves. */
  readonly close?: () => Promise<void>;
  /** Called periodically, for rows that depend on the current time. */
  readonly aged?: () => void;
}
