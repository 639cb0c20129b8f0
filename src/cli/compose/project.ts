/** Finds the project that a command is about, and its services on the swarm. */
import type { EngineAddress } from "../../base/engine-client.ts";
import { invalid, messageOf, SkeinError } from "../../base/errors.ts";
import { valueAt } from "../../base/collections/object.ts";
import { listReleases, loadStack, type RunningStack } from "../../base/stacks/running.ts";
import type { DockerClients } from "../deploy/clients.ts";
import { type ComposeFlags, type LoadedProject, loadProject } from "../deploy/compose.ts";
import { readProjectRecord } from "../deploy/project-record.ts";
import { repositoryProblem } from "../deploy/repository.ts";
import { DeployFindings } from "../deploy/translate/findings.ts";
import type { ComposeProject } from "../deploy/translate/project.ts";
import { projectMembers, type ProjectMember } from "./members.ts";

export interface DeployedProject {
  readonly target: EngineAddress;
  readonly stack: RunningStack;
  /** Undefined if only the project's name is known. */
  readonly source?: ComposeProject;
  readonly loaded?: LoadedProject;
  /** Includes the file's services that are not deployed. */
  readonly members: readonly ProjectMember[];
}

/** Without a file, the stack's services are the members, and `skein.after` gives their order. */
export const stackMembers = ({ name: stack, services }: RunningStack): ProjectMember[] =>
  services.map(({ Spec }) => ({
    key: Spec.Name.startsWith(`${stack}_`) ? Spec.Name.slice(stack.length + 1) : Spec.Name,
    name: Spec.Name,
    dependencies: String(valueAt(Spec, ["Labels", "skein.after"]) ?? "")
      .split(",")
      .map((entry) => ({ key: entry.trim(), condition: "service_healthy", restart: false })),
  }));

/** As in Compose, naming a service enables it whatever its profile, and `-p` needs no file. */
async function readProject(
  clients: DockerClients,
  flags: ComposeFlags,
  keys: readonly string[],
  readsRestarts: boolean,
) {
  // The keys that a deploy would refuse do not matter here.
  const load = (profile = flags.profile) =>
    loadProject(clients, { ...flags, ...(profile && { profile }) }, new DeployFindings());
  try {
    let loaded = await load();
    if (keys.some((key) => !Object.hasOwn(loaded.project.services, key))) loaded = await load(["*"]);
    // A deploy ignores `restart` under `depends_on`, so the decoded project lacks it.
    const config: unknown = readsRestarts && JSON.parse(await loaded.compose(["config", "--format=json"]));
    const restarts = (key: string, dependency: string) =>
      valueAt(config, ["services", key, "depends_on", dependency, "restart"]) === true;
    return { loaded, source: loaded.project, members: projectMembers(loaded.project, restarts) };
  } catch (error) {
    if (flags.projectName && /no configuration file provided/.test(messageOf(error))) return undefined;
    await clients.require("the docker command");
    await clients.require("Docker Compose");
    throw error;
  }
}

/** The project may have no services on the swarm. */
export async function locateDeployed(
  target: EngineAddress,
  clients: DockerClients,
  flags: ComposeFlags,
  keys: readonly string[],
  readsRestarts = false,
): Promise<DeployedProject> {
  // An empty name most likely comes from an unset shell variable, and Compose's default name could be another stack.
  if (flags.projectName === "") throw invalid("the project's name is empty");
  const read = await readProject(clients, flags, keys, readsRestarts);
  if (read?.loaded.isNamedByDirectory) {
    const problem = await repositoryProblem(read.loaded, await readProjectRecord(target, read.source.name));
    if (problem) throw invalid(problem);
  }
  const stack = await loadStack(target, read?.source.name ?? flags.projectName ?? "");
  return { target, stack, ...(read ?? { members: stackMembers(stack) }) };
}

export async function findProject(...args: Parameters<typeof locateDeployed>): Promise<DeployedProject> {
  const project = await locateDeployed(...args);
  const { stack } = project;
  if (stack.services.length === 0) {
    const hint = "run skein deploy first, or use docker compose while the project runs under Compose";
    throw new SkeinError("notFound", `the project ${stack.name} is not deployed on this swarm`, { hint });
  }
  return project;
}

export const deployedSpecOf = ({ stack }: DeployedProject, { name }: ProjectMember): unknown =>
  stack.services.find(({ Spec }) => Spec.Name === name)?.Spec;

export function requireDeployed(project: DeployedProject, member: ProjectMember): void {
  if (deployedSpecOf(project, member)) return;
  const hint = "run skein deploy, with its --profile; give a service that only runs on request scale: 0";
  throw new SkeinError("notFound", `the service ${member.key} is not deployed`, { hint });
}

/** Whether the service is deployed, and is no backup or restore job. Those must work while the others are stopped. */
export function isStoppable(project: DeployedProject, member: ProjectMember): boolean {
  const spec = deployedSpecOf(project, member);
  return spec !== undefined && (valueAt(spec, ["Labels", "skein.volume.access"]) ?? "none") === "none";
}

/** Leaves out the jobs of a deploy that was rolled back, unless `keys` names them. Its migration would run again. */
export async function withoutWithdrawnJobs(
  { target, stack }: DeployedProject,
  members: readonly ProjectMember[],
  keys: readonly string[],
  say: (line: string) => void,
): Promise<ProjectMember[]> {
  const { withdrawnJobs } = await listReleases(target, stack.name).catch((error) => {
    if (error instanceof SkeinError && error.code === "notImplemented") return { withdrawnJobs: [] as string[] };
    throw error;
  });
  const withdrawn = members.filter(({ key, name }) => withdrawnJobs.includes(name) && !keys.includes(key));
  for (const { name } of withdrawn)
    say(`${name} is skipped, because its release was rolled back; it runs only if you name it`);
  return members.filter((member) => !withdrawn.includes(member));
}
