/** Warns when Docker Compose creates a container for a service that the swarm already runs. */
import { stackServiceKey } from "../../base/compose-names.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { SERVICE_NAME_LABEL } from "../../engine/swarm/container.ts";
import type { Engine } from "../../engine/types.ts";
import { isDesiredRunning, isOnNode } from "../../swarm/manager/common/tasks.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";

/** A worker knows only its own tasks, which are those that could share the container's data. */
async function isRunning(engine: Engine, project: string, name: string): Promise<boolean> {
  const control = controlIfAny(engine.swarm);
  if (!control) {
    const filters = new Map([["label", [`${SERVICE_NAME_LABEL}=${name}`, `${STACK_LABEL}=${project}`]]]);
    return (await engine.containers.list({ all: false, size: false, filters })).length > 0;
  }
  const service = control.named("service", name);
  if (service?.spec?.annotations?.labels[STACK_LABEL] !== project) return false;
  return control.tasks().some((task) => task.serviceId === service.id && isOnNode(task) && isDesiredRunning(task));
}

export async function composeWarnings(engine: Engine, labels: Readonly<Record<string, string>>): Promise<string[]> {
  const label = (name: string) => labels[`com.docker.compose.${name}`];
  const project = label("project");
  const key = label("service");
  // Any container inherits these two from an image that Compose has built, but only Compose's own have `oneoff`.
  if (!project || !key || !label("oneoff")) return [];
  const name = `${project}_${stackServiceKey({ name: project }, key)}`;
  if (!(await isRunning(engine, project, name))) return [];
  const remedy =
    label("oneoff") === "True"
      ? `Use skein compose run ${key}`
      : `Use skein deploy, or first run docker stack rm ${project}`;
  return [`the swarm already runs this service as ${name}, and two writers corrupt a database. ${remedy}`];
}
