/** Suggests corrections for misspelled words. Pure. */

/** " (did you mean FROM?)" */
export const hint = (name: string | undefined, sign = ""): string => (name ? ` (did you mean ${sign}${name}?)` : "");
