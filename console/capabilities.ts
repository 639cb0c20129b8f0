/** Hooks for the current user's permissions and for the address of published ports. */
import { useLayoutEffect, useReducer } from "preact/hooks";
import { type Role, roles } from "../src/console-server/roles.ts";
import { type About, onAbout, useTopic } from "./subscriptions.ts";

let about: About | undefined;
const drawn = new Set<() => void>();
onAbout((now) => {
  about = now;
  for (const draw of drawn) draw();
});

export function useAbout(): About | undefined {
  const [, draw] = useReducer<number, void>((n) => n + 1, 0);
  useLayoutEffect(() => {
    const redraw = () => draw();
    drawn.add(redraw);
    return () => void drawn.delete(redraw);
  }, []);
  return about;
}

/** Reports whether the user has a role. This only controls what the page offers; the server checks every request. */
export function usePermission(needed: Role): boolean {
  const role = useAbout()?.role;
  return role !== undefined && roles.indexOf(role) >= roles.indexOf(needed);
}

/**
 * Returns `--node-address`, or else the connected node's address. The routing mesh serves published ports on every
 * node.
 */
export function usePortHost(): string {
  const configured = useAbout()?.nodeAddress ?? "";
  const summary = useTopic("summary").rows.get("summary");
  return configured || (summary && "address" in summary ? summary.address : "");
}

/** Reports whether the connected engine is a manager that can show the swarm's objects. */
export function useIsManager(): boolean {
  const summary = useTopic("summary").rows.get("summary");
  return summary !== undefined && "services" in summary;
}

/** Reports whether the user can create swarm objects here. */
export function useSwarmAdmin(): boolean {
  const [isAdmin, isManager] = [usePermission("admin"), useIsManager()];
  return isAdmin && isManager;
}
