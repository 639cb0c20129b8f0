/** The checks of workloads: services, listeners behind published ports, and volumes. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { formatHostPort } from "../../base/net/host-port.ts";
import { count, shown } from "../../base/text.ts";
import { canBePinned, isPinTurnedOff, stays } from "../../swarm/manager/deciding/records/pinned.ts";
import { storageName, storageOf } from "../../swarm/volumes/storage.ts";
import { withComposeRemedy } from "../health/compose-remedies.ts";
import { aboutService, type FindingSubject, finding } from "../health/findings.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { Finding } from "../health/types.ts";
import type { DoctorFacts, NodeFacts } from "./facts.ts";
import { needsManager } from "./swarm-checks.ts";
import type { CheckOutcome } from "./types.ts";
import { missingCallers } from "../../swarm/policy/warnings.ts";
import { type ServiceCounts, serviceCountsText } from "../rows/degraded.ts";
import { nodesMeetingConstraints } from "../rows/service-waits.ts";

export function checkServices({ swarm }: DoctorFacts, counts: ServiceCounts): CheckOutcome {
  if (!swarm) return needsManager;
  const missing = missingCallers(swarm.services, { services: () => [] });
  const findings = swarm.services.flatMap((service, at) =>
    (missing[at] ?? []).map((what) =>
      finding("policy-caller", aboutService(service.id, nameOf(service)), { what, key: what }),
    ),
  );
  const observed = counts.total > 0 ? serviceCountsText(counts) : "";
  return { findings, observed, skipped: "no services" };
}

type Failing = NodeFacts["listeners"]["failing"][number] & { readonly host: FindingSubject };

function listenerFinding([first, ...rest]: readonly Failing[], key: string): Finding[] {
  if (!first) return [];
  const { service, container, host, protocol, unserved, sockets, isPartial } = first;
  const isTarget = ({ port }: { port: number }) => unserved.some(({ target }) => target === port);
  const addresses = shown(sockets.map(({ address, port }) => formatHostPort({ host: address, port })));
  const ports = shown(unserved.map(({ published, target }) => `${target}/${protocol} (published as ${published})`));
  const hosts = shown([...new Set([first, ...rest].map((failure) => failure.host.name))]);
  const where = service ? `${count(rest.length + 1, "task")} on ${hosts}` : `container ${container}`;
  const code = sockets.some(isTarget) ? "listener-address" : "listener-missing";
  const observed = {
    what: `nothing receives connections to port ${ports} in ${where}`,
    why: sockets.length > 0 ? `it listens on ${addresses}` : `it has no listening ${protocol.toUpperCase()} socket`,
    // Images often publish ports that are used only on demand.
    isMild: isPartial,
    key,
  };
  return [finding(code, service ? aboutService(service.id, service.name) : host, observed)];
}

export function listenerFindings(failing: readonly Failing[]): Finding[] {
  const groups = Map.groupBy(failing, ({ service, container, host, protocol, unserved }) =>
    [service?.name ?? `${host.name}/${container}`, protocol, unserved[0]?.published].join("/"),
  );
  return [...groups].flatMap(([key, group]) => listenerFinding(group, key));
}

export function checkListeners({ checked, swarm }: DoctorFacts): CheckOutcome {
  const failing = checked.flatMap(({ subject, facts }) =>
    facts.listeners.failing.map((listener) => ({ ...listener, host: subject })),
  );
  const published = checked.reduce((sum, { facts }) => sum + facts.listeners.published, 0);
  return {
    findings: listenerFindings(failing).map((found) => withComposeRemedy(found, swarm?.services ?? [])),
    observed: published > 0 ? `${count(published, "container port")} compared with the listening sockets` : "",
    skipped: "no running container publishes a port",
  };
}

const localVolumes = (task: Task): string[] =>
  storageOf(task).flatMap(({ source, writable, isLocalVolume }) => (writable && isLocalVolume ? source : []));

/**
 * Reports files in anonymous volumes, which a task loses when it is replaced. An anonymous volume nested in another
 * mount is a mistake in any service. Other anonymous volumes are reported only for pinned services, whose operators
 * expect the data to persist.
 */
function anonymousVolumeFindings({ checked, swarm }: Pick<DoctorFacts, "checked" | "swarm">): Finding[] {
  const tasks = new Map(swarm?.tasks.map((task) => [task.id, task]));
  const pinnedIds = new Set(swarm?.services.filter(stays).map(({ id }) => id));
  const isPinned = (taskId: string) => pinnedIds.has(tasks.get(taskId)?.serviceId ?? "");
  // A pinned slot keeps the anonymous volume of a database.
  const isLost = ({ taskId, volume }: { taskId: string; volume: string }) =>
    !isPinned(taskId) ||
    !tasks.get(taskId)?.status?.mounts?.database?.mounts.some((mount) => mount.anonymousVolume === volume);
  return checked.flatMap(({ subject: node, facts }) => {
    const nestedVolumes = facts.nestedVolumes?.filter(isLost) ?? [];
    const anonymousVolumes = facts.anonymousVolumes?.filter(isLost) ?? [];
    const aboutTask = (taskId: string) => {
      const task = tasks.get(taskId);
      return task ? aboutService(task.serviceId, task.serviceAnnotations?.name ?? "") : node;
    };
    const nested = nestedVolumes.filter(({ taskId, isAboveMount }) => !isAboveMount || isPinned(taskId));
    const reported = new Set(nested.map(({ volume }) => volume));
    const others = anonymousVolumes.filter(({ taskId, volume }) => isPinned(taskId) && !reported.has(volume));
    return [
      ...nested.map(({ taskId, path, parent, volume }) =>
        finding("volume-nested", aboutTask(taskId), {
          what: `the files in ${path} are not in ${storageName(parent)}, and the next restart loses them`,
          why: `the image declares that path as a VOLUME, so they are in the anonymous volume ${volume} on ${node.name}`,
          key: volume,
        }),
      ),
      ...others.map(({ taskId, path, volume }) =>
        finding("volume-anonymous", aboutTask(taskId), {
          what: `its pin does not cover the volume at ${path}, and the next restart loses the files written there`,
          why: `they are in the anonymous volume ${volume} on ${node.name}, and each task gets a new one`,
          key: volume,
        }),
      ),
    ];
  });
}

function startFindings(task: Task): Finding[] {
  const why = [task.lateCopyWarning, task.status?.warning, task.startWarning].filter(Boolean).join("; ");
  if (why === "" || task.desiredState > TaskState.RUNNING) return [];
  const subject = aboutService(task.serviceId, task.serviceAnnotations?.name ?? "");
  const what = `task ${task.slot} has a warning about its pinned data`;
  return [finding("volume-start-warning", subject, { what, why, key: `start/${task.slot}` })];
}

const REMOVED_NODE_REMEDY =
  "That node has been removed. If the data is needed, restore a backup. The warning ends with the task.";

export function checkVolumes({ swarm, checked }: DoctorFacts): CheckOutcome {
  const anonymous = anonymousVolumeFindings({ swarm, checked });
  if (!swarm) return { ...needsManager, findings: anonymous };
  const stateful = swarm.tasks.filter(
    (task) => task.desiredState <= TaskState.RUNNING && localVolumes(task).length > 0,
  );
  const byService = Map.groupBy(stateful, ({ serviceId }) => serviceId);
  const findings = swarm.services.flatMap((service) => {
    // The user has declared that the volumes may be left behind.
    if (isPinTurnedOff(service)) return [];
    const tasks = byService.get(service.id) ?? [];
    const subject = aboutService(service.id, nameOf(service));
    const moved = tasks
      .filter(({ volumeWarning }) => volumeWarning)
      .map(({ volumeWarning: why, slot, predecessor }) => {
        const found = finding("volume-left", subject, {
          what: `task ${slot} has left its volume`,
          why,
          key: `${slot}`,
        });
        const isRemoved = predecessor && !swarm.nodes.some(({ id }) => id === predecessor.nodeId);
        return isRemoved ? { ...found, remedy: REMOVED_NODE_REMEDY } : found;
      });
    // The default pin leaves out a volume with options, which may still be on one node's disk.
    const isExternal = (source: string) => service.volumesWithOptions.includes(source);
    const exposed = stays(service)
      ? []
      : [...new Set(tasks.flatMap(localVolumes))].filter((storage) => !isExternal(storage));
    const mayMove = exposed.length > 0 && service.spec?.mode.case === "replicated" && canBePinned(service);
    const allowed = mayMove ? nodesMeetingConstraints(service, swarm.nodes).length : 0;
    if (allowed < 2) return moved;
    const what = `its tasks may move away from local volume ${shown(exposed)}`;
    const why = `a volume with options is not pinned by default, and ${allowed} nodes may run them`;
    return [...moved, withComposeRemedy(finding("volume-unpinned", subject, { what, why }), [service])];
  });
  const observed = byService.size > 0 ? `${count(byService.size, "service")} with local volumes` : "";
  return {
    findings: [...anonymous, ...findings, ...swarm.tasks.flatMap(startFindings)],
    observed,
    skipped: "no service writes to a local volume",
  };
}
