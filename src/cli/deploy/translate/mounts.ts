/** Translates volumes, bind mounts and tmpfs mounts. */
import { ADOPTION_PREFIX } from "../../../base/stacks/uses.ts";
import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { mountAsContent } from "./contents.ts";
import {
  choosesItsNodes,
  derivedName,
  followsCompose,
  literalText,
  type ServiceDraft,
  type StackDraft,
  type StackFields,
} from "./draft.ts";
import { type ComposeContainer, deployedState, surveyedNodeName } from "./inputs.ts";
import { isInPinnedVolume, volumeExists } from "./nested-volumes.ts";
import { allowedNodeIds } from "./nodes.ts";
import { bindDevice, usePath } from "./paths.ts";
import { type ComposeMount, volumeAt } from "./project.ts";
import { keepsFirstSlot, type ReplicaVolumes, volumePerSlot } from "./replica-volumes.ts";

const cleanPath = (path: string): string => posix.resolve("/", path);
const existingMounts = ({ existing }: ServiceDraft) => existing?.TaskTemplate.ContainerSpec.Mounts ?? [];

export function translateVolumes(stack: StackDraft): void {
  const { project, services, objects, findings } = stack;
  for (const [key, { raw, name, external, labels, driver_opts: options }] of Object.entries(project.volumes)) {
    const users = services.filter(({ source }) => source.volumes.some((mount) => mount.source === key));
    const user = users.find((service) => !followsCompose(service)) ?? users[0];
    if (!user) continue;
    const clientPath = bindDevice(options);
    const [device] = (clientPath ? users : []).map((service) => {
      const isWritable = service.source.volumes.some((mount) => mount.source === key && !mount.read_only);
      return usePath({ clientPath, service, isWritable, mayCreate: false }, stack);
    });
    const driver_opts = { ...options, ...(device && { device }) };
    const literal = (values: Record<string, string>) =>
      Object.fromEntries(Object.entries(values).map(([option, value]) => [option, literalText(user, value)]));
    const deployed = users.flatMap(existingMounts).find(({ Source }) => Source === name)?.VolumeOptions.DriverConfig;
    if (!external && deployed && !isDeepStrictEqual({ ...deployed.Options }, literal(driver_opts)))
      findings.note(
        `volumes.${key}.driver_opts`,
        `warning: a node that has ${name} keeps its old options; to apply the new ones, give the volume another name`,
      );
    objects.volumes[key] = external
      ? { name, external }
      : { ...raw, labels: literal(labels), driver_opts: literal(driver_opts) };
  }
}

export function translateMounts(service: ServiceDraft, stack: StackDraft): void {
  const { source, image } = service;
  const targets = new Set(source.volumes.map(({ target }) => cleanPath(target)));
  for (const mount of source.volumes) translateMount(mount, service, stack);
  for (const entry of source.tmpfs) {
    const [target = "", options = ""] = entry.split(/:(.*)/s);
    targets.add(cleanPath(target));
    addTmpfs(service, target, options.split(",").filter(Boolean));
  }
  if (source.shm_size > 0 && !targets.has("/dev/shm")) addTmpfs(service, "/dev/shm", [`size=${source.shm_size}`]);
  if (!service.getsDefaults) return;

  const imageVolumes =
    image.config?.volumes ?? existingMounts(service).flatMap(({ Type, Target }) => (Type === "volume" ? Target : []));
  for (const target of new Set(imageVolumes.map(cleanPath).sort())) {
    if (targets.has(target)) continue;
    if (hasOwnVolume(target, service, stack) || !isInPinnedVolume(target, service, stack))
      translateMount(volumeAt(target), service, stack);
  }
}

/** Whether Compose or an earlier deploy has given the path a volume, which may have data. */
function hasOwnVolume(target: string, service: ServiceDraft, stack: StackDraft): boolean {
  const key = derivedName(stack.project.name, service.name, target);
  return (
    existingMounts(service).some(({ Type, Target }) => Type === "volume" && cleanPath(Target) === target) ||
    reportedVolumes(service.name, target, stack).length > 0 ||
    stack.swarm.adoptedVolumes.has(derivedName(ADOPTION_PREFIX, key)) ||
    volumeExists(key, stack)
  );
}

const recursionOptions = new Map([
  ["disabled", "NonRecursive"],
  ["writable", "ReadOnlyNonRecursive"],
  ["readonly", "ReadOnlyForceRecursive"],
]);

function extendMount(service: ServiceDraft, target: string, fields: StackFields): void {
  service.extension.Mounts = { ...service.extension.Mounts, [literalText(service, target)]: fields };
}

function addTmpfs(service: ServiceDraft, target: string, options: readonly string[]): void {
  const mount: StackFields = { type: "tmpfs", target: literalText(service, target) };
  const extension: { Mode?: number; Options?: string[][] } = {};
  for (const option of options) {
    const [, digits, unit = ""] = /^size=(\d+)([kmg]?)$/i.exec(option) ?? [];
    if (digits) mount.tmpfs = { size: Number(digits) * 1024 ** ["", "k", "m", "g"].indexOf(unit.toLowerCase()) };
    else if (option === "ro") mount.read_only = true;
    else if (/^mode=0*[1-7][0-7]*$/.test(option)) extension.Mode = Number.parseInt(option.slice("mode=".length), 8);
    else if (!["rw", "noexec", "nosuid", "nodev"].includes(option))
      extension.Options = [...(extension.Options ?? []), option.split("=")];
  }
  service.fields.volumes.push(mount);
  if (Object.keys(extension).length > 0) extendMount(service, target, { TmpfsOptions: extension });
}

function translateMount(mount: ComposeMount, service: ServiceDraft, stack: StackDraft): void {
  const { type, target, read_only, consistency, bind, volume, tmpfs } = mount;
  const place = `${service.place}.volumes (${target})`;
  if (!/^(?:\/|\{\{)/.test(target)) stack.findings.fail(place, "the target must be an absolute path");
  if (type === "tmpfs") {
    const options = [
      tmpfs.size && `size=${tmpfs.size}`,
      tmpfs.mode && `mode=${tmpfs.mode.toString(8)}`,
      read_only && "ro",
    ];
    addTmpfs(
      service,
      target,
      options.flatMap((option) => option || []),
    );
    return;
  }
  if (type !== "bind" && type !== "volume") {
    stack.findings.fail(place, `tasks have no mounts of the type ${type}; use a volume, or copy the files in a build`);
    return;
  }
  if (type === "bind" && service.getsDefaults && mountAsContent(mount, service, stack)) return;
  const named = type === "bind" ? prepareBind(mount, service, stack) : mount.source;
  const source = named || (service.getsDefaults ? nameAnonymousVolume(cleanPath(target), service, stack) : "");
  if (volume.subpath) extendMount(service, target, { VolumeOptions: { Subpath: volume.subpath } });
  const recursion = recursionOptions.get(bind.recursive);
  if (recursion) extendMount(service, target, { BindOptions: { [recursion]: true } });
  service.storage.push({ type, source, target, isWritable: !read_only });
  service.fields.volumes.push({
    type,
    ...(source && { source: literalText(service, source) }),
    target: literalText(service, target),
    ...(read_only && { read_only }),
    ...(consistency && { consistency }),
    ...(bind.propagation && { bind: { propagation: bind.propagation } }),
    ...(volume.nocopy && { volume: { nocopy: true } }),
  });
}

/** Returns the path on the node. */
function prepareBind(mount: ComposeMount, service: ServiceDraft, stack: StackDraft): string {
  const { source: clientPath, read_only } = mount;
  // An empty directory must not take the place of a deployed file that this client lacks.
  const { Configs = [], Secrets = [] } = service.existing?.TaskTemplate.ContainerSpec ?? {};
  const mayCreate =
    mount.bind.create_host_path && ![...Configs, ...Secrets].some(({ File }) => File.Name === mount.target);
  const source = usePath({ clientPath, service, isWritable: !read_only, mayCreate }, stack);
  const existing = existingMounts(service).find(({ Source }) => Source === literalText(service, source));
  const file = stack.fileAt(clientPath);
  // If only the client has the path, the task must fail instead of getting an empty directory.
  const isNew = !file && !(stack.isRemote && read_only) && service.getsDefaults && !choosesItsNodes(service);
  if (mount.bind.create_host_path && (existing?.BindOptions.CreateMountpoint ?? isNew))
    extendMount(service, mount.target, { BindOptions: { CreateMountpoint: true } });
  return source;
}

/**
 * Gives an anonymous volume a name, and returns its key in the stack file. Compose passes each replica's anonymous
 * volume on to its next container, but a swarm reuses a volume only if it has a name.
 */
function nameAnonymousVolume(target: string, service: ServiceDraft, stack: StackDraft): string {
  const { project, swarm } = stack;
  const key = derivedName(project.name, service.name, target);
  const inCompose = composeVolumes(service.name, target, stack);
  const record = derivedName(ADOPTION_PREFIX, key);
  let name = existingMounts(service).find(
    ({ Type, Target }) => Type === "volume" && cleanPath(Target) === target,
  )?.Source;
  const place = `${service.place}.volumes (${target})`;
  if (!name) checkReportedVolumes(target, place, swarm.adoptedVolumes.get(record), service, stack);
  // A recorded volume may have moved away from its container's node since.
  const hasMoved = inCompose.length < reportedVolumes(service.name, target, stack).length;
  if (!name && inCompose[0] && !hasMoved) {
    if (new Map(inCompose).size < inCompose.length)
      stack.findings.fail(place, "Compose has containers on several nodes; remove those whose data is outdated");
    name = adoptedName(key, inCompose);
    stack.adoptions.set(record, name);
    stack.findings.note(place, "continues with the anonymous volume of Compose's container");
  }
  name ||= swarm.adoptedVolumes.get(record) ?? key;
  const isPerSlot = service.replicas > 1 || (service.takesNewDefaults && keepsFirstSlot(service, stack));
  stack.objects.volumes[key] = {
    name: isPerSlot && !name.includes("{{") ? volumePerSlot(key, [[1, name]]) : name,
  };
  return key;
}

const reportedVolumes = (owner: string, target: string, { swarm }: StackDraft) =>
  swarm.containers.flatMap((container) => {
    const name = container.service === owner && container.replica > 0 && container.volumes.get(target);
    return name ? { container, name } : [];
  });

const isAnonymousName = (name: string): boolean => /^[0-9a-f]{64}$/.test(name);

/** A node's report speaks only for that node, so it cannot claim a volume that another node has. */
const otherHolders = (name: string, { nodeId }: ComposeContainer, { swarm }: StackDraft): string[] =>
  (swarm.volumeNodes.get(name) ?? []).filter((id) => id !== nodeId);

const composeVolumes = (owner: string, target: string, stack: StackDraft): ReplicaVolumes =>
  reportedVolumes(owner, target, stack).flatMap(({ container, name }) =>
    isAnonymousName(name) && otherHolders(name, container, stack).length === 0
      ? [[container.replica, name] as const]
      : [],
  );

/** Refuses a volume of Compose's container that cannot be adopted, because the service would silently start empty. */
function checkReportedVolumes(
  target: string,
  place: string,
  recorded: string | undefined,
  service: ServiceDraft,
  stack: StackDraft,
): void {
  const { swarm, findings } = stack;
  for (const { container, name } of reportedVolumes(service.name, target, stack)) {
    if (isAnonymousName(name) && recorded?.includes(name)) continue;
    const others = otherHolders(name, container, stack).map((id) => surveyedNodeName(swarm, id));
    const obstacle = [
      !isAnonymousName(name) && "which is not anonymous",
      others.length > 0 && `which is also on ${others.join(", ")}`,
      !allowedNodeIds(service.source, swarm).includes(container.nodeId) && "but the constraints exclude that node",
    ].find(Boolean);
    if (!obstacle) continue;
    findings.fail(
      place,
      `Compose's container ${container.name} on ${surveyedNodeName(swarm, container.nodeId)} has the volume ${name} ` +
        `there, ${obstacle}. To use it, mount it by name as an external volume; to start without it, remove the container`,
    );
  }
}

const adoptedName = (key: string, names: ReplicaVolumes): string =>
  names.length === 1 && names[0] ? names[0][1] : volumePerSlot(key, names);

/** Records the anonymous volumes of services that are not enabled, whose containers may be gone by the time they are. */
export function adoptForDisabledServices(stack: StackDraft): void {
  const { project, swarm, findings } = stack;
  for (const { service, replica, volumes } of swarm.containers) {
    if (replica === 0 || service in project.services || deployedState(project, swarm, service).existing) continue;
    findings.note(`services.${service}`, "ran under Compose, but is not deployed; if it has a profile, add --profile");
    for (const target of volumes.keys()) {
      const key = derivedName(project.name, service, target);
      const inCompose = composeVolumes(service, target, stack);
      if (inCompose.length > 0 && new Map(inCompose).size === inCompose.length)
        stack.adoptions.set(derivedName(ADOPTION_PREFIX, key), adoptedName(key, inCompose));
    }
  }
}
