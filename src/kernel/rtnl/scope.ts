/** Scopes of addresses and routes. */
const scopes = { global: 0, site: 200, link: 253, host: 254, nowhere: 255 } as const;
export type Scope = keyof typeof scopes;

const names = new Map<number, Scope>(Object.entries(scopes).map(([name, number]) => [number, name as Scope]));

export const scopeName = (value: number): Scope => names.get(value) ?? "global";

export function scopeNumber(scope: Scope): number {
  return scopes[scope];
}
