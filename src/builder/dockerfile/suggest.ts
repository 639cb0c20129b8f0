/** Suggests corrections for misspelled words. Pure. */

/** Formats a suffix for an error message, such as " (did you mean FROM?)". Returns "" without a suggestion. */
export const hint = (name: string | undefined, sign = ""): string => (name ? ` (did you mean ${sign}${name}?)` : "");
