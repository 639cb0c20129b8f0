/** Hooks for what depends on whether nodes are up. */
import type { TaskRow } from "../src/diagnostics/rows/types.ts";
import { useIsManager } from "./capabilities.ts";
import { hasEnded } from "./slots.ts";
import { useTopic } from "./subscriptions.ts";

/** Returns a value for `useApi`'s `when` that changes when a node fails, returns, joins or leaves. */
export function useNodeStates(): string {
  const { rows } = useTopic(useIsManager() ? "nodes" : "");
  return [...rows.values()].flatMap(({ id, state }) => (state === "ready" ? id : [])).join();
}

/** Returns the tasks of a service or node. The state that a down node last reported is replaced by "unknown". */
export function useTasks(topic: `tasks:${string}` | `node:${string}` | ""): TaskRow[] {
  const { rows: nodes, ready } = useTopic("nodes");
  return [...useTopic(topic).rows.values()].map((task) => {
    const node = nodes.get(task.node);
    const isLost = ready && task.node !== "" && (!node || node.state === "down");
    if (!isLost || hasEnded(task) || task.state === "pending") return task;
    return { ...task, state: "unknown", message: `its node is down, and last reported "${task.state}"` };
  });
}

/** Distinguishes nodes of one name: `reference` selects a node in a command, and `label` names it in a list. */
export function useNodeNames() {
  const { rows } = useTopic(useIsManager() ? "nodes" : "");
  const byName = Map.groupBy(rows.values(), ({ name }) => name);
  type Named = { readonly id: string; readonly name: string };
  const isShared = ({ id, name }: Named) => byName.get(name)?.some((other) => other.id !== id);
  return {
    reference: (node: Named) => (isShared(node) ? node.id : node.name),
    label: (node: Named) => (isShared(node) ? `${node.name} (${node.id.slice(0, 12)})` : node.name),
  };
}
