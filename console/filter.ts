/**
 * The filter syntax of all lists. Plain text matches any shown column, `key:value` matches one column, and `-` negates a
 * term. Matching is by substring, and quotes preserve spaces: `web state:failed -node:worker-1 "no such image"`. Pure.
 */
export type Columns = Readonly<Record<string, string>>;

interface Term {
  readonly not: boolean;
  readonly key: string | undefined;
  readonly text: string;
}

export function parseFilter(query: string, keys: readonly string[]): Term[] {
  return [...query.matchAll(/(-?)(?:([\w]+):)?(?:"([^"]*)"?|(\S+))/g)].flatMap(
    ([whole, not, key, quoted, plain]): Term[] => {
      const text = (quoted ?? plain ?? "").toLowerCase();
      if (key === undefined) return text === "" ? [] : [{ not: not === "-", key, text }];
      // A prefix that is not a column name, as in "10:30" or "sha256:ab", is plain text.
      if (keys.includes(key)) return [{ not: not === "-", key, text }];
      return [{ not: not === "-", key: undefined, text: whole.replace(/^-/, "").replaceAll('"', "").toLowerCase() }];
    },
  );
}

/** The `hidden` columns are not shown in these words, so only their keys select them. */
export function matches(columns: Columns, terms: readonly Term[], hidden: Columns = {}): boolean {
  return terms.every(({ not, key, text }) => {
    const found =
      key === undefined
        ? Object.values(columns).some((value) => value.toLowerCase().includes(text))
        : (hidden[key] ?? columns[key] ?? "").toLowerCase().includes(text);
    return found !== not;
  });
}
