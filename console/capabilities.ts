/** Where the browser reaches the swarm's published ports, and what this console may do. */
import { useLayoutEffect, useReducer } from "preact/hooks";
import { type About, onAbout, useTopic } from "./subscriptions.ts";

const roles = ["look", "logs", "operate", "own"] as const satisfies readonly About["role"][];
type Role = About["role"];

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

/** What this person may do here. The console asks again at each request: this is what the page offers. */
export function usePermission(needed: Role): boolean {
  const role = useAbout()?.role;
  return role !== undefined && roles.indexOf(role) >= roles.indexOf(needed);
}

/** What the operator said, else the address of the node that is asked: every node answers on a published port. */
export function usePortHost(): string {
  const said = useAbout()?.nodeAddress ?? "";
  const summary = useTopic("now").rows.get("summary");
  return said || (summary && "address" in summary ? summary.address : "");
}
