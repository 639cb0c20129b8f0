/** Finds containers of tasks that run although the swarm has ended or forgotten them, as after `docker start`. */
import { str, struct } from "../base/go-json.ts";
import type { EngineClient } from "./engines/client.ts";
import { type Inventory, inspect, inspectedName } from "./inventory.ts";
import { confirm } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";
import { TASK_LABEL } from "../engine/swarm/task-label.ts";

const taskDocument = struct({ Status: struct({ State: str }) });
const endStates = ["complete", "shutdown", "failed", "rejected", "orphaned"];

/**
 * Returns a finding for each such container. A worker cannot list the swarm's tasks, and a manager without a quorum
 * gets no response, so neither reports any. Outside a swarm, every task counts as abandoned.
 */
export async function abandonedTasks(client: EngineClient, { info, tasks }: Inventory): Promise<TakeoverFinding[]> {
  const isAbandoned = async (id: string | undefined) => {
    if (!info.Swarm.ControlAvailable || info.Swarm.Nodes === 0) return info.Swarm.LocalNodeState === "inactive";
    const task = await client.find(`/tasks/${id}`, taskDocument);
    return !task || endStates.includes(task.Status.State);
  };
  const findings: TakeoverFinding[] = [];
  for (const container of tasks) {
    if (!(await isAbandoned(container.Config.Labels[TASK_LABEL]))) continue;
    // The container may have exited since the inventory was taken.
    if (!(await inspect(client, container.Id))?.State.Running) continue;
    const problem = "it runs although its task has ended, so it is neither carried over nor replaced";
    findings.push(
      confirm(`container ${inspectedName(container)}`, problem, "commit it and run that image, or stop it"),
    );
  }
  return findings;
}
