/** `skein compose down`. Each step also works after an interrupted run, when a part of the project is gone. */
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { messageOf, SkeinError, unavailable } from "../../base/errors.ts";
import { anything, bool, dict, list, str, struct } from "../../base/go-json.ts";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import { count } from "../../base/text.ts";
import { systemClock } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import { confirmChange } from "../confirm.ts";
import { DockerClients } from "../deploy/clients.ts";
import type { ComposeFlags } from "../deploy/compose.ts";
import { filterQuery, readDecoded } from "../deploy/survey.ts";
import { writeStdout } from "../output.ts";
import { requestRelease } from "../service-release.ts";
import type { SlotName } from "../volume-moves.ts";
import { deleteVolumes, deletionTable, forgetProject, planVolumes } from "./down-volumes.ts";
import { isOfProject, mountingService } from "./own-volumes.ts";
import { type DeployedProject, isStoppable, locateDeployed, stackMembers } from "./project.ts";
import { type ControlFlags, serviceControl } from "./service-control.ts";
import { type ServiceControl, stopInOrder } from "./transitions.ts";

const POLL_MS = 250;

export interface DownFlags extends ControlFlags {
  readonly volumes?: boolean;
  readonly yes?: boolean;
}

export async function takeDown(target: EngineAddress, flags: ComposeFlags & DownFlags): Promise<void> {
  using clients = new DockerClients(target);
  await clients.require("the docker command");
  const project = await locateDeployed(target, clients, flags, []);
  const { name } = project.stack;
  const control = serviceControl(target, flags);
  const services = await readDecoded(target, "/services", list(mountingService));
  const plan =
    flags.volumes && (await planVolumes(target, { project: name, services, declared: await declaredVolumes(project) }));
  if (plan) {
    const { deletions, kept, gaps } = plan;
    for (const [volume, reason] of kept) control.say(`${volume} stays, because ${reason}`);
    for (const { name: slot, volumes } of plan.lost)
      for (const { source, node } of volumes)
        control.say(`${slot} gives up ${source} on the removed node ${node?.name}`);
    for (const gap of gaps) control.say(`warning: ${gap}`);
    writeStdout(deletions.length > 0 ? deletionTable(deletions) : `No volume of ${name} was found.\n`);
    if (deletions.length > 0 && !flags.yes)
      await confirmChange(`Remove ${name}, and permanently delete ${count(deletions.length, "volume")}?`);
  }
  await removeStack(
    project,
    services.filter((service) => isOfProject(service, name)),
    clients,
    control,
    plan ? plan.lost : [],
  );
  if (!plan) return;
  const failures = [...(await deleteVolumes(plan.deletions, control.say)), ...plan.gaps];
  if (failures.length > 0)
    throw unavailable(`${failures.join("\n")}\nvolumes of ${name} may remain; run this command again to delete them`);
  await forgetProject(target, name, plan, control.say);
}

/** Includes the volumes of other profiles, and those that no service mounts. */
async function declaredVolumes({ loaded }: DeployedProject) {
  const config = await loaded?.compose(["--all-resources", "--profile=*", "config", "--format=json"]);
  const { volumes } = struct({ volumes: dict(struct({ name: str, external: bool })) })(JSON.parse(config ?? "{}"), "");
  return Object.values(volumes);
}

const task = struct({ ServiceID: str, NodeID: str, Status: struct({ State: str }) });
const node = struct({ ID: str, Status: struct({ State: str }) });

async function removeStack(
  project: DeployedProject,
  services: readonly ReturnType<typeof mountingService>[],
  clients: DockerClients,
  control: ServiceControl,
  lost: readonly SlotName[],
): Promise<void> {
  const { target, stack } = project;
  const query = filterQuery({ label: [`${STACK_LABEL}=${stack.name}`] });
  const objects = await Promise.all(
    ["networks", "secrets", "configs"].map((kind) => readDecoded(target, `/${kind}?${query}`, list(anything))),
  );
  if (services.length + objects.flat().length === 0) return control.say(`${stack.name} is not deployed on this swarm`);

  const others = stackMembers(stack).filter(({ name }) => !project.members.some((member) => member.name === name));
  const members = [...project.members, ...others].filter((member) => isStoppable(project, member));
  // A node that is down stops the tasks when it returns.
  await stopInOrder(control, members).catch((error) => control.say(`warning: ${messageOf(error)}`));
  // A release needs the services, and would start them if they were not stopped.
  const released = lost.map(({ service, slot }) => ({ service, slot }));
  if (released.length > 0)
    await requestRelease(target, released, false, false).catch((error) => control.say(`warning: ${messageOf(error)}`));
  // The one-offs would keep the stack's networks and secrets in use.
  for (const { ID } of services.filter(({ Spec }) => Spec.Labels[STACK_LABEL] === undefined))
    await call(target, { method: "DELETE", path: `/services/${ID}` }).catch((error) => {
      if (!(error instanceof SkeinError && error.code === "notFound")) throw error;
    });
  await clients.run(["stack", "rm", stack.name], { env: clients.environmentFor(target) });

  const ids = new Set(services.map(({ ID }) => ID));
  const isGone = async () => {
    const tasks = (await readDecoded(target, "/tasks", list(task))).filter(({ ServiceID }) => ids.has(ServiceID));
    const nodes = tasks.length > 0 ? await readDecoded(target, "/nodes", list(node)) : [];
    return !nodes.some(({ ID, Status }) => Status.State !== "down" && tasks.some(({ NodeID }) => NodeID === ID));
  };
  await pollUntil(isGone, { clock: systemClock, delayMs: POLL_MS });
  control.say(`${stack.name} has been removed`);
}
