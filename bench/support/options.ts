/** Checks the arguments of a benchmark. Bad ones end the process before it starts a lab. */

function refuse(message: string): never {
  console.error(message);
  process.exit(2);
}

export function positiveInteger(flag: string, text: string): number {
  return /^[1-9]\d*$/.test(text) ? Number(text) : refuse(`${flag} ${text}: must be a positive integer`);
}

export function checkNames(given: readonly string[], known: readonly string[]): void {
  const unknown = given.find((name) => !known.includes(name));
  if (unknown !== undefined) refuse(`unknown name ${unknown}; choose from ${known.join(", ")}`);
}

/** The choices that are given, or all if none is. */
export function selected<T extends string>(given: readonly string[], choices: readonly T[]): readonly T[] {
  const named = choices.filter((name) => given.includes(name));
  return named.length > 0 ? named : choices;
}
