/**
 * Adds the pins and constraints that keep services on the nodes of their data. A project needs them because it was
 * written for a single host, where all containers see the same volumes and paths.
 */
import { splitReference } from "../../../base/image-reference.ts";
import { networkFileSystems } from "../../../base/storage/network-file-systems.ts";
import {
  choosesItsNodes,
  isBackupJob,
  isCommonPath,
  isPortableMount,
  isSocketMount,
  type ServiceDraft,
  type StackDraft,
  writtenData,
} from "./draft.ts";
import { DEPLOY_NODE_LABEL, type SwarmSurvey, surveyedNodeName } from "./inputs.ts";
import { declaresSharing, firstReplicaVolume, SHARING_LABEL } from "./replica-volumes.ts";

/** Nodes report their architecture as `uname` does. */
const nodeArchitectures: Readonly<Record<string, string>> = { amd64: "x86_64", arm64: "aarch64" };

/** Runs after all services' mounts have been translated. */
export function translatePlacement(stack: StackDraft): void {
  for (const service of stack.services) {
    const wasPinned = service.existing?.Labels["skein.placement.stay"] === "true";
    const hasData = service.storage.some(
      (mount) =>
        mount.type === "volume" ||
        (mount.isWritable && !isSocketMount(mount) && (wasPinned || !isCommonPath(mount.source))),
    );
    if (!hasData || !canPin(service)) continue;
    service.labels["skein.placement.stay"] = "true";
    allowTwins(service, stack);
  }
  for (const group of volumeGroups(stack)) placeGroup(group, stack);
  for (const service of stack.services) {
    warnOfAnyHost(service, stack);
    constrainPlatform(service, stack);
  }
}

/** Warns of settings that mean one particular host under Compose. A constraint would cost the service its failover. */
function warnOfAnyHost(service: ServiceDraft, { swarm, findings }: StackDraft): void {
  const { source, place, constraints, homeNodeId } = service;
  if (!service.getsDefaults || choosesItsNodes(service) || constraints.length > 0 || swarm.nodes.length < 2) return;
  const usesItsHost =
    service.usesHostNetwork ||
    source.ports.some(({ mode }) => mode === "host") ||
    source.extra_hosts.some((entry) => entry.endsWith("host-gateway"));
  if (!usesItsHost) return;
  findings.note(
    place,
    "warning: it uses its host's addresses, and may run on any node; to choose one, add a constraint such as " +
      `node.hostname==${surveyedNodeName(swarm, homeNodeId)} under deploy.placement`,
  );
}

/**
 * Lets twins run together. The label would also let a service's old and new task overlap, so a service that has data of
 * its own is given the stop-first order that its pin no longer enforces.
 */
function allowTwins(service: ServiceDraft, { services, findings }: StackDraft): void {
  const twins = services.filter((sibling) => sibling !== service && areTwins(service, sibling));
  if (twins.length === 0) return;
  service.labels["skein.placement.writers"] = "multiple";
  const { deploy } = service.source;
  if ("skein.placement.writers" in deploy.labels || deploy.labels["skein.placement.stay"] === "false") return;
  const shared = twins.flatMap(writtenData).map(({ source }) => source);
  const own = writtenData(service).find(({ source }) => !shared.includes(source));
  for (const key of ["update_config", "rollback_config"] as const) {
    if (!own || deploy[key]?.order !== "start-first") continue;
    service.deploy[key] = { ...deploy[key], order: "stop-first" };
    findings.note(
      service.place,
      `is replaced stop-first, because it writes to ${own.target}; ` +
        "if several writers are safe, set skein.placement.writers=multiple under deploy.labels",
    );
  }
}

const canPin = (service: ServiceDraft): boolean =>
  service.getsDefaults && !service.source.deploy.mode.startsWith("global") && !isBackupJob(service);

/**
 * Whether two services run the same program on the same writable mount. Unless multiple writers are allowed, the
 * managers would take one for a renamed copy of the other, and make it wait.
 */
function areTwins(first: ServiceDraft, second: ServiceDraft): boolean {
  const program = ({ image, source }: ServiceDraft) =>
    JSON.stringify([splitReference(image.reference).repository, source.entrypoint, source.command, source.environment]);
  const sharesMount = first.storage.some(
    ({ isWritable, source, target }) =>
      isWritable &&
      second.storage.some((mount) => mount.isWritable && mount.source === source && mount.target === target),
  );
  return sharesMount && program(first) === program(second);
}

/** The names of the volumes that all of a service's replicas share, and that exist on one node only. */
function localVolumes(service: ServiceDraft, { project, objects }: StackDraft): string[] {
  return service.storage.flatMap(({ type, source }) => {
    const declared = type === "volume" && objects.volumes[source]?.name;
    if (typeof declared !== "string") return [];
    const name = service.replicas <= 1 && declaresSharing(service) ? firstReplicaVolume(declared) : declared;
    const volume = project.volumes[source];
    const isLocal = (volume?.driver || "local") === "local" && !networkFileSystems.test(volume?.driver_opts.type ?? "");
    return isLocal && !name.includes("{{") ? name : [];
  });
}

/** Groups the services that share volumes, directly or through others. */
function volumeGroups(stack: StackDraft): ServiceDraft[][] {
  const remaining = new Map(
    stack.services.filter((service) => !isBackupJob(service)).map((service) => [service, localVolumes(service, stack)]),
  );
  const groups: ServiceDraft[][] = [];
  for (const first of remaining.keys()) {
    const group = new Set([first]);
    for (const member of group) {
      const volumes = remaining.get(member) ?? [];
      remaining.delete(member);
      for (const [candidate, theirs] of remaining)
        if (theirs.some((name) => volumes.includes(name))) group.add(candidate);
    }
    groups.push([...group]);
  }
  return groups;
}

/** Whether the service mounts a path of the host, as a bind mount or through a local volume's `device` option. */
const usesHostPath = (service: ServiceDraft, stack: StackDraft): boolean =>
  service.storage.some((mount) =>
    mount.type === "bind"
      ? !isPortableMount(mount, service, stack)
      : /^\/(?!\/)/.test(stack.project.volumes[mount.source]?.driver_opts.device ?? ""),
  );

const isTmpfsVolume = (name: string, { project }: StackDraft): boolean =>
  Object.values(project.volumes).some((volume) => volume.name === name && volume.driver_opts.type === "tmpfs");

function placeGroup(group: readonly ServiceDraft[], stack: StackDraft): void {
  const { swarm, findings } = stack;
  const movable = group.filter((service) => service.getsDefaults && !choosesItsNodes(service));
  const constrain = (...constraints: string[]) => {
    for (const service of movable) service.constraints.push(...constraints);
  };
  for (const service of group) {
    if (!service.getsDefaults || !choosesItsNodes(service)) continue;
    if (usesHostPath(service, stack))
      findings.note(service.place, "its mounted paths must exist on every node that its deploy section allows");
    if (!service.existing && localVolumes(service, stack).some((name) => swarm.volumeNodes.has(name)))
      findings.note(service.place, "warning: it starts empty if its deploy section excludes its volumes' node");
  }
  const volumes = [...new Set(group.flatMap((service) => localVolumes(service, stack)))];
  const anchor = movable.find((service) => usesHostPath(service, stack));
  const chosen = new Set(group.flatMap(({ source }) => source.deploy.placement.constraints));
  constrain(...chosen);
  for (const service of group.filter(canPin).filter(declaresSharing)) {
    if (!service.storage.some(({ type }) => type === "volume")) continue;
    const isPlacedByFile = chosen.size > 0 || Object.keys(service.source.deploy.placement.raw).length > 0;
    service.labels[SHARING_LABEL] = isPlacedByFile ? "separate" : "shared";
  }
  if (anchor) {
    checkHomeNode(anchor, volumes, stack);
    constrain(`node.id==${anchor.homeNodeId}`);
    return;
  }

  // Pins are enough if whichever task is placed first finds all the data. Unlike a constraint, they allow a move.
  const sharesAll = volumes.every((name) => group.every((service) => localVolumes(service, stack).includes(name)));
  // A tmpfs volume has no data that a pin could follow.
  const sharesOnlyMemory = group.length > 1 && volumes.every((name) => isTmpfsVolume(name, stack));
  const arePinsEnough =
    sharesAll && !sharesOnlyMemory && group.every(({ replicas, getsDefaults }) => replicas <= 1 && getsDefaults);
  const hasOwnPlacement = group.some(
    ({ source: { deploy } }) =>
      Object.keys(deploy.placement.raw).length > 0 || deploy.labels["skein.placement.stay"] === "false",
  );
  const namesOneNode = chosen.values().some((constraint) => /^node\.(?:id|hostname)\s*==/.test(constraint));
  const sharer = group.find(canPin);
  if (sharer && volumes.length > 0 && hasOwnPlacement && !arePinsEnough && !namesOneNode)
    findings.note(
      sharer.place,
      `warning: tasks on different nodes get separate copies of ${volumes.join(", ")}; ` +
        "to share the files, allow only one node under deploy.placement",
    );
  const [first] = movable;
  if (!first || volumes.length === 0) return;
  const needsItsNode = checkExternalVolumes(group, volumes, hasOwnPlacement, stack);
  if (hasOwnPlacement) return;
  const [copies] = sharesOnlyMemory ? [] : volumes.flatMap((name) => separateCopies(name, stack) ?? []);
  if (arePinsEnough && !needsItsNode) {
    if (copies && first.existing) findings.note(first.place, `warning: ${copies}`);
    return;
  }
  const dataNodes = [...new Set(volumes.flatMap((name) => swarm.volumeNodes.get(name) ?? []))];
  if (dataNodes.length <= 1 || sharesOnlyMemory)
    constrain(`node.id==${dataNodes.sort()[0] ?? nodeForNewVolumes(swarm)}`);
  else if (copies) findings.fail(first.place, `the users of a volume must share a node, but ${copies}`);
  else {
    const nodes = dataNodes.map((id) => surveyedNodeName(swarm, id)).join(", ");
    findings.fail(
      first.place,
      `the users of ${volumes.join(", ")} must share a node, but there is data on ${nodes}; ` +
        "bring it together with skein service move",
    );
  }
}

/** Describes a volume that several nodes have. A move cannot help, because it never replaces a node's copy. */
function separateCopies(name: string, { swarm }: StackDraft): string | undefined {
  const nodes = [...new Set(swarm.volumeNodes.get(name))].map((id) => surveyedNodeName(swarm, id));
  if (nodes.length < 2) return undefined;
  return (
    `there are separate copies of ${name} on ${nodes.join(", ")}, and a replica sees only its node's files. ` +
    "Copy the files that you need into one. Then scale down the replicas that skein service ls lists on the other nodes, " +
    "and run skein service release SERVICE.SLOT for each; if it lists none, choose the node under deploy.placement"
  );
}

function nodeForNewVolumes({ nodes, nodeId }: SwarmSurvey): string {
  const candidates = nodes.flatMap(({ id, acceptsTasks }) => (acceptsTasks ? id : [])).sort();
  return candidates.includes(nodeId) ? nodeId : (candidates[0] ?? nodeId);
}

/**
 * Returns whether an external volume ties the group to one node, and warns if several nodes remain possible. A pin
 * follows only files, so it misses a volume that is still empty or not mounted, such as an NFS share. Any other node
 * would create a plain volume of that name, because the file has neither its driver nor its options.
 */
function checkExternalVolumes(
  group: readonly ServiceDraft[],
  volumes: readonly string[],
  hasOwnPlacement: boolean,
  { project, swarm, findings }: StackDraft,
): boolean {
  const deployed = group.flatMap(({ existing }) => existing?.TaskTemplate ?? []);
  let needsItsNode = false;
  for (const [key, { name, external }] of Object.entries(project.volumes)) {
    if (!external || !volumes.includes(name)) continue;
    const holders = [...new Set(swarm.volumeNodes.get(name))];
    const users = deployed.filter(({ ContainerSpec }) => ContainerSpec.Mounts.some(({ Source }) => Source === name));
    // A constraint that was removed for a move does not return.
    if (users.length > 0)
      needsItsNode ||= users.some(({ Placement }) => Placement.Constraints.includes(`node.id==${holders[0]}`));
    else if (holders.length === 1 && !hasOwnPlacement) needsItsNode = true;
    else if (holders.length > 0 && holders.length < swarm.nodes.length) {
      const names = holders.map((id) => surveyedNodeName(swarm, id)).join(", ");
      findings.note(
        `volumes.${key}`,
        `warning: ${name} was found on ${names}; a task on a node without it gets an empty local volume`,
      );
    }
  }
  return needsItsNode;
}

function checkHomeNode(service: ServiceDraft, volumes: readonly string[], stack: StackDraft): void {
  const { homeNodeId, place } = service;
  const { swarm, findings } = stack;
  const home = surveyedNodeName(swarm, homeNodeId);
  const choose = `set the label ${DEPLOY_NODE_LABEL} under deploy.labels to the ID of the node that has the paths`;
  if (swarm.nodes.some(({ id }) => id === homeNodeId)) findings.note(place, `stays on ${home}, whose paths it mounts`);
  else findings.fail(place, `it mounts paths of the node ${home}, which is not in the swarm; ${choose}`);
  const earlier = swarm.containers
    .filter((container) => container.service === service.name)
    .map(({ nodeId }) => nodeId);
  const isChosen = service.existing || DEPLOY_NODE_LABEL in service.source.deploy.labels;
  if (!isChosen && earlier[0] && !earlier.includes(homeNodeId))
    findings.fail(
      place,
      `under Compose it mounted paths of ${surveyedNodeName(swarm, earlier[0])}, not of ${home}; ${choose}`,
    );
  for (const name of volumes) {
    const nodes = swarm.volumeNodes.get(name) ?? [];
    if (nodes.length === 0 || nodes.includes(homeNodeId)) continue;
    const elsewhere = nodes.map((id) => surveyedNodeName(swarm, id)).join(", ");
    findings.fail(
      place,
      `it mounts paths of ${home}, but the volume ${name} is on ${elsewhere}; use skein service move, or ${choose}`,
    );
  }
}

function constrainPlatform(service: ServiceDraft, { findings }: StackDraft): void {
  const { platform } = service.source;
  const [system, architecture] = platform.split("/");
  if (architecture === undefined) return;
  if (system !== "linux")
    findings.refuse(
      `${service.place}.platform`,
      "services.platform",
      `nodes cannot run ${platform}; use a Linux image`,
    );
  else if (!choosesItsNodes(service))
    service.constraints.push(`node.platform.arch==${nodeArchitectures[architecture] ?? architecture}`);
}
