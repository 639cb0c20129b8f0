/** The supported network drivers, under Docker's names. */
const names = ["bridge", "host", "null", "overlay", "macvlan", "ipvlan"] as const;
export type DriverName = (typeof names)[number];
const known: ReadonlySet<string> = new Set(names);

export const isDriver = (name: string): name is DriverName => known.has(name);
