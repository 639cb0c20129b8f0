/**
 * Decides where a project's relative paths lead on the nodes. A path's key is its form in the file, such as `./data`,
 * `../data` or `~/data`, and is the same on every client.
 */
import { posix } from "node:path";
import { STACK_LABEL } from "../../../base/policy/identity.ts";
import { isPathWithin } from "./contents.ts";
import {
  choosesItsNodes,
  isBackupJob,
  type PathUse,
  type ProjectLocation,
  type ServiceDraft,
  type StackDraft,
} from "./draft.ts";
import { type DeployedService, surveyedNodeName, type TranslationInputs } from "./inputs.ts";
import { allowedNodeIds, isManagerNode } from "./nodes.ts";

/** The parent of the directories of projects that a remote client has deployed first. */
const PROJECTS_DIRECTORY = "/srv/skein";
/** What `~` means in such a project. A client's home directory means nothing on a node. */
const HOME_DIRECTORY = ".home";

export function relativeKey(directory: string, path: string): string {
  const relative = posix.relative(directory, path);
  return relative === "" ? "." : isPathWithin(directory, path) ? `./${relative}` : relative;
}

export function pathKeyOf(path: string, { directory, writtenPaths }: TranslationInputs): string {
  const clean = posix.resolve(path);
  return writtenPaths?.get(clean) ?? (isPathWithin(directory, clean) ? relativeKey(directory, clean) : clean);
}

/** Splits a key into its base, such as `.`, `../..` or `~`, and the rest, which is empty or begins with a slash. */
function splitKey(key: string): { base: string; rest: string } {
  const base = /^(?:~|\.\.(?:\/\.\.)*|\.)(?=\/|$)/.exec(key)?.[0] ?? "";
  return { base, rest: key.slice(base.length) };
}

export const isRelativeKey = (key: string): boolean => !key.startsWith("/");

/** The client's directory as Compose spells it, which may lead through a symbolic link. */
export function spelledDirectory({ paths, directory }: StackDraft): string {
  const use = paths.find(({ key }) => splitKey(key).base === ".");
  return use ? use.clientPath.slice(0, use.clientPath.length - splitKey(use.key).rest.length) || "/" : directory;
}

export function nodesOfService(service: ServiceDraft, { swarm }: TranslationInputs): string[] {
  const isTied = service.getsDefaults && !choosesItsNodes(service) && !isBackupJob(service);
  return isTied ? [service.homeNodeId] : allowedNodeIds(service.source, swarm);
}

/** The host path behind a local volume that binds a directory, or "". */
export const bindDevice = (options: Readonly<Record<string, string>> = {}): string =>
  /\br?bind\b/.test(options.o ?? "") && options.device?.startsWith("/") ? options.device : "";

/** The host paths that a deployed service mounts. */
export const deployedMounts = (spec: DeployedService["Spec"] | undefined) =>
  (spec?.TaskTemplate.ContainerSpec.Mounts ?? []).flatMap(({ Type, Source, Target, ReadOnly, VolumeOptions }) => {
    const spelled = Type === "bind" ? Source : bindDevice(VolumeOptions.DriverConfig.Options);
    if (!spelled.startsWith("/")) return [];
    return { spelled, path: posix.resolve(spelled), target: posix.resolve("/", Target), isWritable: !ReadOnly };
  });

function relativeMounts(services: readonly ServiceDraft[], inputs: TranslationInputs) {
  return services.flatMap((service) =>
    service.source.volumes.flatMap(({ type, source, target }) => {
      const path = type === "bind" ? source : bindDevice(inputs.project.volumes[source]?.driver_opts);
      const key = path && pathKeyOf(path, inputs);
      return key && isRelativeKey(key) ? { service, key, target: posix.resolve("/", target) } : [];
    }),
  );
}

export function locateProject(services: readonly ServiceDraft[], inputs: TranslationInputs): ProjectLocation {
  const { swarm, project, nodeDirectory } = inputs;
  const mounts = relativeMounts(services, inputs);
  const recorded = swarm.record?.paths ?? new Map<string, string>();
  const siblings = swarm.services.flatMap(({ Spec }) => (Spec.Labels[STACK_LABEL] === project.name ? Spec : []));
  // A worker's report must not choose the paths that services mount on other nodes.
  const containers = swarm.containers.filter(
    ({ nodeId }) =>
      isManagerNode(nodeId, swarm) || mounts.every(({ service }) => nodesOfService(service, inputs).join() === nodeId),
  );
  const known = new Map([...recorded].filter(([key]) => isRelativeKey(key)));
  for (const { service, key, target } of mounts) {
    if (known.has(key)) continue;
    // The other services of the stack include this one under a former name.
    const deployed = (service.existing ? [service.existing] : siblings)
      .flatMap(deployedMounts)
      .flatMap((mount) => (mount.target === target ? mount.path : []));
    const inCompose = containers.flatMap(
      (container) => (container.service === service.name && container.binds?.get(target)) || [],
    );
    const earlier = [...deployed, ...inCompose]
      .filter((path) => path.startsWith("/"))
      .map((path) => posix.resolve(path))
      .find((path) => path.endsWith(splitKey(key).rest) && !isAnotherPath(path, key, inputs));
    if (earlier) known.set(key, earlier);
  }

  const baseOf = (wanted: string) => {
    const [key, path] = [...known].find(([candidate]) => splitKey(candidate).base === wanted) ?? [];
    return key && path ? path.slice(0, path.length - splitKey(key).rest.length) || "/" : undefined;
  };
  const workingDirectory = containers.find((container) => container.directory?.startsWith("/"))?.directory;
  const earlier = swarm.record?.directory || baseOf(".") || workingDirectory;
  const home = baseOf("~");
  if (nodeDirectory !== undefined && nodeDirectory !== earlier) {
    const kept = [...known].filter(([key, path]) => key.startsWith("~") || posix.resolve(nodeDirectory, key) === path);
    return { directory: nodeDirectory, known: new Map(kept), home };
  }
  const keys = mounts.map(({ key }) => key);
  return { directory: earlier ?? defaultDirectory(keys, inputs), known, home };
}

/** Whether a deployed path is known to have had another form in the file, so that the user has changed the mount. */
function isAnotherPath(path: string, key: string, { swarm: { record }, directory, isRemote }: TranslationInputs) {
  if (record && (record.directory !== "" || !isRemote) && [...record.paths.values()].includes(path)) return true;
  return (
    !isRemote && splitKey(key).base === "." && isPathWithin(directory, path) && relativeKey(directory, path) !== key
  );
}

/** The directory lies deep enough for the project's `../` paths to stay out of other projects. */
function defaultDirectory(keys: readonly string[], { project, directory, isRemote }: TranslationInputs): string {
  if (!isRemote) return directory;
  const depth = Math.max(0, ...keys.map((key) => splitKey(key).base.split("..").length - 1));
  return posix.join(PROJECTS_DIRECTORY, project.name, ...(depth > 0 ? directory.split("/").slice(-depth) : []));
}

/** Returns the path that a client's path stands for on the nodes. */
function nodePathOf(clientPath: string, service: ServiceDraft, stack: StackDraft): string {
  const { location, project, isRemote, findings } = stack;
  const key = pathKeyOf(clientPath, stack);
  if (!isRelativeKey(key)) return clientPath;
  const { base, rest } = splitKey(key);
  const home = location.home ?? (isRemote ? posix.join(location.directory, HOME_DIRECTORY) : undefined);
  const isOwnDirectory = !isRemote && location.directory === stack.directory;
  const mapped = base === "~" ? home && posix.join(home, rest) : !isOwnDirectory && posix.join(location.directory, key);
  const path = location.known.get(key) ?? posix.resolve(mapped || clientPath);
  const own = posix.join(PROJECTS_DIRECTORY, project.name);
  if (!location.known.has(key) && base !== "~" && isPathWithin(own, location.directory) && !isPathWithin(own, path))
    findings.fail(key, `it would lead out of ${own} to ${path}; use an absolute path, or a path within the project`);
  // The deployed spelling stays, such as one with a final slash, because another would restart the service.
  const spellings = deployedMounts(service.existing).flatMap((mount) => (mount.path === path ? mount.spelled : []));
  return spellings.includes(clientPath) ? clientPath : (spellings[0] ?? path);
}

/** Refuses to start at a new path while a worker's container, which does not decide, shows the data at another. */
function checkUnbelievedMounts(key: string, nodePath: string, service: ServiceDraft, stack: StackDraft): void {
  const { swarm, location, findings } = stack;
  if (!isRelativeKey(key) || location.known.has(key) || stack.nodeDirectory !== undefined || swarm.record?.directory)
    return;
  for (const { service: name, nodeId, binds } of swarm.containers) {
    const paths = name === service.name && !isManagerNode(nodeId, swarm) ? [...(binds?.values() ?? [])] : [];
    const earlier = paths.find((path) => path.endsWith(splitKey(key).rest));
    if (earlier && !paths.includes(nodePath))
      findings.fail(
        key,
        `under Compose it was ${earlier} on ${surveyedNodeName(swarm, nodeId)}; confirm the project's directory with --node-directory`,
      );
  }
}

/** Registers a use of a client's path, and returns the path to mount. */
export function usePath(use: Omit<PathUse, "key" | "nodePath" | "isDeployed">, stack: StackDraft): string {
  const path = nodePathOf(use.clientPath, use.service, stack);
  const key = pathKeyOf(use.clientPath, stack);
  const nodePath = posix.resolve(path);
  checkUnbelievedMounts(key, nodePath, use.service, stack);
  const isDeployed = deployedMounts(use.service.existing).some((mount) => mount.path === nodePath);
  stack.paths.push({ ...use, key, clientPath: posix.resolve(use.clientPath), nodePath, isDeployed });
  return path;
}
