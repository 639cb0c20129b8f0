/**
 * Keeps services on the nodes of their data. A project was written for a single host, where all containers see the same
 * volumes and paths. Pins do that for plain volumes, and allow a move. Other storage may need a constraint.
 */
import { networkFileSystems } from "../../../base/storage/network-file-systems.ts";
import {
  choosesItsNodes,
  isBackupJob,
  isCommonPath,
  isPortableMount,
  isSocketMount,
  type ServiceDraft,
  type StackDraft,
  staysWithData,
} from "./draft.ts";
import { DEPLOY_NODE_LABEL, type SwarmSurvey, surveyedNodeName } from "./inputs.ts";
import { declaresSharing, firstReplicaVolume, SHARING_LABEL } from "./replica-volumes.ts";
import { groupsBySource } from "./volume-groups.ts";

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
    if (hasData && canPin(service)) service.labels["skein.placement.stay"] = "true";
  }
  const placed = stack.services.filter((service) => !isBackupJob(service));
  for (const group of groupsBySource(placed, (service) => localVolumes(service, stack))) placeGroup(group, stack);
  for (const service of stack.services) {
    warnOfAnyHost(service, stack);
    constrainPlatform(service, stack);
    shareWithReplicas(service, stack);
  }
}

/**
 * Makes further replicas join the first one's volumes, as under Compose. Replicas that the file places, or that are
 * spread already, may be the members of a cluster, so they must not become writers of one volume.
 */
function shareWithReplicas(service: ServiceDraft, stack: StackDraft): void {
  const { source, storage, existing } = service;
  if (!canPin(service) || !declaresSharing(service) || !storage.some(({ type }) => type === "volume")) return;
  const isPlacedByFile =
    Object.keys(source.deploy.placement.raw).length > 0 ||
    stack.services.some((other) =>
      other.source.deploy.placement.constraints.some((own) => service.constraints.includes(own)),
    );
  const isSpread =
    existing &&
    existing.Labels[SHARING_LABEL] !== "shared" &&
    localVolumes(service, stack).some((name) => separateCopies(name, stack));
  if (!isPlacedByFile && !isSpread) service.labels[SHARING_LABEL] = "shared";
}

/** Warns of settings that mean one particular host under Compose. A constraint would cost the service its failover. */
function warnOfAnyHost(service: ServiceDraft, stack: StackDraft): void {
  const { swarm, findings } = stack;
  const { source, place, constraints, homeNodeId } = service;
  if (!service.getsDefaults || choosesItsNodes(service) || constraints.length > 0 || swarm.nodes.length < 2) return;
  const usesItsHost =
    service.usesHostNetwork ||
    source.ports.some(({ mode }) => mode === "host") ||
    (gatewayNames(service).length > 0 && !(usedGatewayName(service) && canRunAtHome(service, stack)));
  if (!usesItsHost) return;
  findings.note(
    place,
    "warning: it uses its host's addresses, and may run on any node; to choose one, add a constraint such as " +
      `node.hostname==${surveyedNodeName(swarm, homeNodeId)} under deploy.placement`,
  );
}

const gatewayNames = ({ source }: ServiceDraft): string[] =>
  source.extra_hosts.flatMap((entry) => /^(.+)[=:]host-gateway$/.exec(entry)?.[1] ?? []);

/** Many files declare such a name only for a debugger. It counts if the variables or the command use it. */
function usedGatewayName(service: ServiceDraft): string | undefined {
  const { environment, entrypoint, command } = service.source;
  const words = [...Object.values(environment), ...(entrypoint ?? []), ...command]
    .join(" ")
    .toLowerCase()
    .split(/[^\w.-]+/);
  return gatewayNames(service).find((name) => words.includes(name.toLowerCase()));
}

/** Whether a constraint to the project's node would neither stop the service nor part it from its volumes. */
function canRunAtHome(service: ServiceDraft, stack: StackDraft): boolean {
  const { homeNodeId } = service;
  const { nodes, volumeNodes } = stack.swarm;
  const [group = []] = groupsBySource(stack.services, (member) => localVolumes(member, stack)).filter((members) =>
    members.includes(service),
  );
  return (
    nodes.some(({ id, acceptsTasks }) => id === homeNodeId && acceptsTasks) &&
    group
      .flatMap((member) => localVolumes(member, stack))
      .every((name) => volumeNodes.get(name)?.includes(homeNodeId) ?? true)
  );
}

/** Whether the service calls a program on the project's host. A deployed one is tied only when its tasks are replaced. */
const callsItsHost = (service: ServiceDraft, stack: StackDraft): boolean =>
  usedGatewayName(service) !== undefined &&
  (service.existing?.TaskTemplate.Placement.Constraints.includes(`node.id==${service.homeNodeId}`) ||
    (service.takesNewDefaults && canRunAtHome(service, stack)));

const canPin = (service: ServiceDraft): boolean =>
  service.getsDefaults && !service.source.deploy.mode.startsWith("global") && !isBackupJob(service);

/** The names of the volumes that all of a service's replicas share, and that exist on one node only. */
function localVolumes(service: ServiceDraft, { project, objects }: StackDraft): string[] {
  return service.storage.flatMap(({ type, source }) => {
    const declared = type === "volume" && objects.volumes[source]?.name;
    if (typeof declared !== "string") return [];
    const name = service.replicas <= 1 ? firstReplicaVolume(declared) : declared;
    const volume = project.volumes[source];
    const isLocal = (volume?.driver || "local") === "local" && !networkFileSystems.test(volume?.driver_opts.type ?? "");
    return isLocal && !name.includes("{{") ? name : [];
  });
}

/** Whether a local volume has no options. Only the nodes know that of an external one, and its node may be down. */
function isPlainVolume(name: string, { project, services, swarm }: StackDraft): boolean {
  const volume = Object.values(project.volumes).find((declared) => declared.name === name);
  if (!volume?.external) return Object.keys(volume?.driver_opts ?? {}).length === 0;
  const isConstrained = services.some(
    ({ existing }) =>
      existing?.TaskTemplate.ContainerSpec.Mounts.some(({ Source }) => Source === name) &&
      existing.TaskTemplate.Placement.Constraints.some((constraint) => constraint.startsWith("node.id==")),
  );
  return !(swarm.hasOptions?.get(name) ?? isConstrained);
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
  const anchor =
    movable.find((service) => usesHostPath(service, stack)) ?? movable.find((service) => callsItsHost(service, stack));
  const plain = volumes.filter((name) => isPlainVolume(name, stack));
  const others = volumes.filter((name) => !plain.includes(name));
  const plainOf = (service: ServiceDraft) => localVolumes(service, stack).filter((name) => plain.includes(name));
  const isHeldByPins = plain.length > 0 && groupsBySource(group, plainOf).length === 1;
  const isPinnedGroup = isHeldByPins && group.every(staysWithData);
  const chosen = new Set(group.flatMap(({ source }) => source.deploy.placement.constraints));
  // The managers choose a node that the constraints of all pinned members allow.
  if (anchor || !isPinnedGroup) constrain(...chosen);
  if (anchor) {
    checkHomeNode(anchor, volumes, stack);
    constrain(`node.id==${anchor.homeNodeId}`);
    return;
  }
  if (volumes.length === 0) return;

  // A pin also follows a volume with options, if whichever task is placed first finds all the data.
  const sharesAll = volumes.every((name) => group.every((service) => localVolumes(service, stack).includes(name)));
  // A tmpfs volume has no data that a pin could follow.
  const sharesOnlyMemory = group.length > 1 && volumes.every((name) => isTmpfsVolume(name, stack));
  const findsAllData =
    sharesAll && !sharesOnlyMemory && group.every(({ replicas, getsDefaults }) => replicas <= 1 && getsDefaults);
  const isCluster = group.some(({ source }) => source.deploy.labels[SHARING_LABEL] === "separate");
  const hasOwnPlacement =
    isCluster ||
    group.some(
      ({ source: { deploy } }) =>
        Object.keys(deploy.placement.raw).length > 0 || deploy.labels["skein.placement.stay"] === "false",
    );
  const namesOneNode = chosen.values().some((constraint) => /^node\.(?:id|hostname)\s*==/.test(constraint));
  const spreads = group.some(({ source }) => source.deploy.placement.raw.max_replicas_per_node !== undefined);
  const staysTogether = findsAllData || namesOneNode || (isPinnedGroup && group.length > 1 && !spreads);
  const sharer = group.find(canPin);
  if (sharer && hasOwnPlacement && !staysTogether && !isCluster)
    findings.note(
      sharer.place,
      `warning: tasks on different nodes get separate copies of ${volumes.join(", ")}; ` +
        "to share the files, allow only one node under deploy.placement",
    );
  const [first] = movable;
  if (!first) return;
  const needsItsNode = checkExternalVolumes(group, others, hasOwnPlacement, stack);
  if (hasOwnPlacement) return;
  const needsConstraint = needsItsNode || !(isHeldByPins || findsAllData);
  const [copies] = sharesOnlyMemory ? [] : volumes.flatMap((name) => separateCopies(name, stack) ?? []);
  const dataNodes = [...new Set(volumes.flatMap((name) => swarm.volumeNodes.get(name) ?? []))];
  if (dataNodes.length <= 1 || sharesOnlyMemory) {
    if (needsConstraint) constrain(`node.id==${dataNodes.sort()[0] ?? nodeForNewVolumes(swarm)}`);
  } else if (copies) {
    if (needsConstraint) findings.fail(first.place, `the users of a volume must share a node, but ${copies}`);
    else if (first.existing) findings.note(first.place, `warning: ${copies}`);
  } else if (needsConstraint || !sharesAll) {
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
 * Returns whether an external volume with options ties the group to one node, and warns if several nodes remain
 * possible. A pin follows only files, so it misses a volume that is not mounted, such as an NFS share. Any other node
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
  const { owned, tie, uses, used } = usesHostPath(service, stack)
    ? { owned: "paths", tie: "whose paths it mounts", uses: "mounts paths", used: "mounted paths" }
    : {
        owned: "program",
        tie: `which it calls as ${usedGatewayName(service)}`,
        uses: "calls a program",
        used: "called a program",
      };
  const choose = `set the label ${DEPLOY_NODE_LABEL} under deploy.labels to the ID of the node that has the ${owned}`;
  if (swarm.nodes.some(({ id }) => id === homeNodeId)) findings.note(place, `stays on ${home}, ${tie}`);
  else findings.fail(place, `it ${uses} of the node ${home}, which is not in the swarm; ${choose}`);
  const earlier = swarm.containers
    .filter((container) => container.service === service.name)
    .map(({ nodeId }) => nodeId);
  const isChosen = service.existing || DEPLOY_NODE_LABEL in service.source.deploy.labels;
  if (!isChosen && earlier[0] && !earlier.includes(homeNodeId))
    findings.fail(
      place,
      `under Compose it ${used} of ${surveyedNodeName(swarm, earlier[0])}, not of ${home}; ${choose}`,
    );
  for (const name of volumes) {
    const nodes = swarm.volumeNodes.get(name) ?? [];
    if (nodes.length === 0 || nodes.includes(homeNodeId)) continue;
    const elsewhere = nodes.map((id) => surveyedNodeName(swarm, id)).join(", ");
    findings.fail(
      place,
      `it ${uses} of ${home}, but the volume ${name} is on ${elsewhere}; use skein service move, or ${choose}`,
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
