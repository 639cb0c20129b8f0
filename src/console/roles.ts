/** Who asks, and what each may do. How somebody becomes known is a gate's business: a link for one person, sign-in for a team. */

/**
 * Each includes those before it. `look`: everything but secrets and what containers write. `operate`: what changes no
 * specification but its numbers. `own`: specifications and terminals, which is root on every node.
 */
export const roles = ["look", "logs", "operate", "own"] as const;
export type Role = (typeof roles)[number];

/** The names shown to users. The users file accepts both forms; `/api/about` reports the keys. */
export const roleNames = { look: "viewer", logs: "logs", operate: "operate", own: "admin" } as const satisfies Record<
  Role,
  string
>;

export interface ConsoleUser {
  readonly name: string;
  /** Where the request comes from. */
  readonly from: string;
  readonly role: Role;
}

export const hasRole = ({ role }: ConsoleUser, needed: Role): boolean => roles.indexOf(role) >= roles.indexOf(needed);

/** What a page is told of who looks at it. */
export const aboutFor = ({ name, role }: ConsoleUser, nodeAddress: string) => ({ name, role, nodeAddress });
