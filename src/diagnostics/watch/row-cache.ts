/**
 * Caches rows that several watch topics share. For example, the summary topic needs the rows of the `services` topic. A
 * row stays cached until a change invalidates it.
 */
import type { ControlChange } from "./task-index.ts";
import type { RowSource } from "./row-source.ts";

interface Shared {
  readonly source: RowSource;
  readonly rows: Map<string, ReturnType<RowSource["row"]>>;
}

export class RowCache {
  readonly #all = new Map<string, Shared>();

  /** Returns the cached source of that name. `make` creates it on first use. */
  source(name: string, make: () => RowSource): RowSource {
    const known = this.#all.get(name) ?? { source: make(), rows: new Map() };
    this.#all.set(name, known);
    const { source, rows } = known;
    return {
      ...source,
      row: (id) => {
        if (!rows.has(id)) rows.set(id, source.row(id));
        return rows.get(id);
      },
    };
  }

  /** Invalidates rows. Call this for each change before any topic sees it. */
  apply(change: ControlChange): void {
    for (const { source, rows } of this.#all.values()) {
      const ids = source.touched(change);
      if (ids === undefined) rows.clear();
      else for (const id of ids) rows.delete(id);
    }
  }

  /** Invalidates the rows that depend on the current time, such as failures in the last hour. */
  age(): void {
    for (const { source, rows } of this.#all.values()) if (source.aged) rows.clear();
  }
}
