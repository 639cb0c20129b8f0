/**
 * Rows that several looks are made of, made once for all of them: `now` sums up the services that `services` lists. They are
 * kept until something touches them.
 */
import type { ControlChange } from "./task-index.ts";
import type { RowSource } from "./row-source.ts";

interface Shared {
  readonly source: RowSource;
  readonly rows: Map<string, ReturnType<RowSource["row"]>>;
}

export class RowCache {
  readonly #all = new Map<string, Shared>();

  /** The source of that name; `make` makes it where there is none yet. */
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

  /** To be told of each change before any look is. */
  apply(change: ControlChange): void {
    for (const { source, rows } of this.#all.values()) {
      const ids = source.touched(change);
      if (ids === undefined) rows.clear();
      else for (const id of ids) rows.delete(id);
    }
  }

  /** Time went by: what rows say of the last hour may be otherwise. */
  age(): void {
    for (const { source, rows } of this.#all.values()) if (source.aged) rows.clear();
  }
}
