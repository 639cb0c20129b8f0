/** The rule that every difference is listed, and that every listed difference exists. */

export interface Known {
  /** Text from its entry in docs/reference/differences.md or, with `minor`, a description. */
  readonly row: string;
  /** Why it is acceptable, for a difference that users would not notice and that the manual therefore omits. */
  readonly minor?: string;
  /** Each must match a line of `differences()`, as a whole. */
  readonly lines: readonly RegExp[];
  /** The only cases that may show it. */
  readonly cases?: RegExp;
  /** It depends on a race or on the host, so a run may not show it. */
  readonly sometimes?: boolean;
}

/** The differences of each case, by its name. */
export type Found = ReadonlyMap<string, readonly string[]>;

const explains = ({ cases }: Known, pattern: RegExp, name: string, line: string): boolean =>
  (cases?.test(name) ?? true) && new RegExp(`^(?:${pattern.source})$`).test(line);

export const unlisted = (known: readonly Known[], name: string, lines: readonly string[]): string[] =>
  lines.filter((line) => !known.some((one) => one.lines.some((pattern) => explains(one, pattern, name, line))));

/** The listed differences that no case has shown. */
export function gone(known: readonly Known[], found: Found): string[] {
  const isShown = (one: Known, pattern: RegExp) =>
    [...found].some(([name, lines]) => lines.some((line) => explains(one, pattern, name, line)));
  return known.flatMap((one) =>
    one.sometimes ? [] : one.lines.filter((pattern) => !isShown(one, pattern)).map((line) => `${one.row}: ${line}`),
  );
}

/** Every known difference needs an entry in the manual unless it is minor, and every row in its section `heading` a known difference. */
export function undocumented(known: readonly Known[], manual: string, heading: string): string[] {
  const section = manual.split(/^## /m).find((text) => text.startsWith(`${heading}\n`));
  if (section === undefined) return [`the manual lacks the section "${heading}"`];
  const rows = section.split("\n").filter((line) => line.startsWith("| "));
  return [
    ...known.filter(({ row, minor }) => !minor && !manual.includes(row)).map(({ row }) => `the manual lacks "${row}"`),
    ...rows
      .slice(1)
      .filter((line) => !known.some(({ row }) => line.includes(row)))
      .map((line) => `nothing checks ${line}`),
  ];
}
