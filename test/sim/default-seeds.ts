/** How many seeds `npm test` runs. A comparison costs about three other seeds. */
export const DEFAULT_SEEDS = 176;
export const DEFAULT_COMPARISONS = 6;
