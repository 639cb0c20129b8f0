/** Console users and roles. An `Authenticator` establishes the identity, by one-time link or by team sign-in. */

/**
 * Each role includes the previous ones:
 * - `viewer` sees everything except logs and values of environment variables.
 * - `logs` also reads logs.
 * - `operate` also scales, restarts, rebalances and changes node availability.
 * - `admin` also changes specs and opens terminals, which amounts to root on every node.
 */
export const roles = ["viewer", "logs", "operate", "admin"] as const;
export type Role = (typeof roles)[number];

export interface ConsoleUser {
  readonly name: string;
  /** The origin of the request, for the audit log. */
  readonly from: string;
  readonly role: Role;
}

/** A user with a session. If the user's role changes, the session ends and another takes its place. */
export interface SignedInUser extends ConsoleUser {
  /** Not a secret. A tab drops what it has loaded when this changes. */
  readonly sessionId: string;
  /** Aborts when the session ends. Its reason is `ROLE_CHANGED` if the user stays signed in. */
  readonly ended: AbortSignal;
  /** Restarts the idle timeout. Only the user's own actions do, not the page's requests. */
  readonly noteActivity: () => void;
}

export const ROLE_CHANGED = "role changed";

export const hasRole = ({ role }: ConsoleUser, needed: Role): boolean => roles.indexOf(role) >= roles.indexOf(needed);

/** Returns the information about the current user that is sent to the page. */
export const aboutFor = ({ name, role }: ConsoleUser, nodeAddress: string) => ({ name, role, nodeAddress });
