/** Finds the word that a misspelt one stands for. */

/** Returns the closest known word with an edit distance of at most `limit`. BuildKit allows two. */
export function nearest(word: string, known: readonly string[], limit: 1 | 2 = 2): string | undefined {
  if (known.includes(word)) return undefined;
  let best: string | undefined;
  let least: number = limit + 1;
  for (const candidate of known) {
    const away = distance(word, candidate);
    if (away < least) [best, least] = [candidate, away];
  }
  return best;
}

/** The Levenshtein distance. It returns 3 early if the lengths alone rule out a distance of 2 or less. */
function distance(a: string, b: string): number {
  if (Math.abs(a.length - b.length) > 2) return 3;
  let row = Array.from({ length: b.length + 1 }, (_, index) => index);
  for (let i = 1; i <= a.length; i++) {
    const next = [i];
    for (let j = 1; j <= b.length; j++) {
      const change = (row[j - 1] ?? 0) + (a[i - 1] === b[j - 1] ? 0 : 1);
      next.push(Math.min(change, (row[j] ?? 0) + 1, (next[j - 1] ?? 0) + 1));
    }
    row = next;
  }
  return row[b.length] ?? 0;
}
