/** Every version that the stored objects of one kind have had. An object that does not exist is undefined. */
export class Versions<T> {
  readonly #byId = new Map<string, { readonly at: number; readonly value: T | undefined }[]>();

  add(id: string, value: T | undefined, at: number): void {
    this.#byId.set(id, [...this.#of(id), { at, value }]);
  }

  #of(id: string) {
    return this.#byId.get(id) ?? [{ at: -Infinity, value: undefined }];
  }

  /** The version of that moment, and all later ones. */
  since(id: string, time: number): (T | undefined)[] {
    const all = this.#of(id);
    return all.slice(all.findLastIndex(({ at }) => at < time)).map(({ value }) => value);
  }

  /** The version at `since`, and the later ones up to `until`. */
  between(id: string, since: number, until: number): (T | undefined)[] {
    const all = this.#of(id).filter(({ at }) => at <= until);
    return all.slice(all.findLastIndex(({ at }) => at < since)).map(({ value }) => value);
  }

  /** When the latest period began in which `holds` was true; infinite if there was none. */
  lastBecame(id: string, holds: (value: T | undefined) => boolean): number {
    const all = this.#of(id);
    let first = all.findLastIndex(({ value }) => holds(value));
    while (first > 0 && holds(all[first - 1]?.value)) first--;
    return all[first]?.at ?? Infinity;
  }
}
