/** Parses an option that can be repeated into the list of its values. */
export const collectValues = (value: string, earlier: readonly string[] = []): string[] => [...earlier, value];
