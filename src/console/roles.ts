/** Console users and roles. An `Authenticator` establishes the identity, by one-time link or by team sign-in. */

/**
 * Each role includes the previous ones:
 * - `look` (viewer) sees everything except logs and values of environment variables.
 * - `logs` also reads logs.
 * - `operate` also scales, restarts, rebalances and changes node availability.
 * - `own` (admin) also changes specs and opens terminals, which amounts to root on every node.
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
  /** The origin of the request, for the audit log. */
  readonly from: string;
  readonly role: Role;
}

export const hasRole = ({ role }: ConsoleUser, needed: Role): boolean => roles.indexOf(role) >= roles.indexOf(needed);

/** Returns the information about the current user that is sent to the page. */
export const aboutFor = ({ name, role }: ConsoleUser, nodeAddress: string) => ({ name, role, nodeAddress });
