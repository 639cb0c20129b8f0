/** `skein compose stop`, `start` and `restart`. */
import { shellWord } from "../../base/quoting.ts";
import type { EngineAddress } from "../../base/engine-client.ts";
import { valueAt } from "../../base/collections/object.ts";
import { DockerClients } from "../deploy/clients.ts";
import type { ComposeFlags } from "../deploy/compose.ts";
import { editedCopies } from "./edited-copies.ts";
import { editedFiles } from "./edited-files.ts";
import { namedMembers, withDependencies, withRestartedDependents } from "./members.ts";
import { deployedSpecOf, findProject, isStoppable, requireDeployed, withoutWithdrawnJobs } from "./project.ts";
import { type ControlFlags, serviceControl } from "./service-control.ts";
import { startAndWait, stopInOrder } from "./transitions.ts";

export interface LifecycleFlags extends ControlFlags {
  readonly deps?: boolean;
}

export async function changeProject(
  target: EngineAddress,
  action: "stop" | "start" | "restart",
  keys: readonly string[],
  flags: ComposeFlags & LifecycleFlags,
): Promise<void> {
  using clients = new DockerClients(target);
  const project = await findProject(target, clients, flags, keys, action === "restart");
  const control = serviceControl(target, flags);
  const named = namedMembers(project.members, keys);
  if (keys.length > 0) for (const member of named) requireDeployed(project, member);
  const extend = action === "start" ? withDependencies : withRestartedDependents;
  const chosen = action === "stop" || flags.deps === false ? named : extend(project.members, named);
  // The engine explains why a backup job that is named cannot be handled.
  const members = chosen.filter((member) => keys.includes(member.key) || isStoppable(project, member));

  if (keys.length === 0) {
    for (const { Spec } of project.stack.services) {
      if (members.some(({ name }) => name === Spec.Name)) continue;
      const isKnown = project.members.some(({ name }) => name === Spec.Name);
      const why = isKnown ? "it is a backup or restore job" : "it is not among the file's enabled services";
      control.say(`${Spec.Name} is left as it is, because ${why}`);
    }
  }
  if (action === "stop") return await stopInOrder(control, members);
  if (action === "restart") {
    for (const { path, name } of await editedFiles(project, members))
      control.say(`warning: ${path} differs from the copy that ${name} has; run skein deploy to apply it`);
    for (const { path, name } of await editedCopies(project, members))
      control.say(
        `warning: ${path} differs from the copy that ${name} has; to apply it, run skein deploy --overwrite ${shellWord(path)}`,
      );
  }
  await startAndWait(control, await withoutWithdrawnJobs(project, members, keys, control.say), action);
  for (const member of project.members.filter((other) => !members.includes(other))) {
    const { key, name } = member;
    const schedule = valueAt(deployedSpecOf(project, member), ["Labels", "skein.schedule"]);
    if (schedule && schedule !== "manual" && (await control.read(name)).stopped)
      control.say(`warning: ${name} is still stopped, and misses its scheduled runs; run skein compose start ${key}`);
  }
}
