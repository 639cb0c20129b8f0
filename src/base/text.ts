/** Formats counts and lists for messages. */

export const count = (n: number, singular: string, many = `${singular}s`): string =>
  `${n} ${n === 1 ? singular : many}`;

/** The first five names, and how many more there are. */
export const shown = (names: readonly string[]): string =>
  (names.length > 5 ? [...names.slice(0, 5), `${names.length - 5} more`] : names).join(", ");
