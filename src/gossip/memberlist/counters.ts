import type { dropReasons } from "../types.ts";

/** Makes a counter name "dropped.REASON" or "ignored.REASON" a type error unless the reason is in `dropReasons`. */
type Checked<Name> = Name extends `${"dropped" | "ignored"}.${infer Reason}`
  ? Reason extends (typeof dropReasons)[number]
    ? Name
    : never
  : Name;

/** Event counters, mainly for dropped messages by reason. */
export class Counters {
  readonly #counts = new Map<string, number>();

  add<Name extends string>(name: Name & NoInfer<Checked<Name>>, by = 1): void {
    this.#counts.set(name, (this.#counts.get(name) ?? 0) + by);
  }

  all(): Record<string, number> {
    return Object.fromEntries(this.#counts);
  }
}
