/** Passes a container's identity and network policy to its sandbox. */
import { isDeepStrictEqual } from "node:util";
import type { SandboxPolicy } from "../../../network/types.ts";
import type { EngineContext } from "../../context.ts";
import type { TaskPolicy } from "../../types.ts";
import type { Container } from "../../store/container.ts";

const ofTask = ({ service, stack, labels, stackServices }: TaskPolicy): SandboxPolicy => ({
  workload: { kind: "service", name: service, stack },
  labels,
  ...(stackServices.length > 0 && { stackServices }),
});

/** A standalone container gets no policy from its labels, because they include labels that its image has set. */
export function sandboxPolicy({ record, name }: Container): SandboxPolicy | undefined {
  if (!record.task) return { workload: { kind: "container", name }, labels: {} };
  return record.task.policy && ofTask(record.task.policy);
}

/** Applies a task's new policy, and stores it so that it still applies if a user restarts the container. */
export async function setTaskPolicy(ctx: EngineContext, container: Container, policy: TaskPolicy): Promise<void> {
  const { task } = container.record;
  if (!task) return;
  if (!isDeepStrictEqual(task.policy, policy)) {
    task.policy = policy;
    ctx.registry.saveInBackground(container);
  }
  await ctx.network.setPolicy(container.id, ofTask(policy));
}
