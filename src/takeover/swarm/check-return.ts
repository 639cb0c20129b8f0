/** The swarm's obstacles to returning this Skein node to Docker. */
import { join } from "node:path";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../base/errors.ts";
import { HTTPS_PROXY } from "../../base/net/https-labels.ts";
import { readAssignedTasks } from "../../swarm/agent/task-db.ts";
import { newTask } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { runningEtcd } from "../../swarm/store/etcd/supervisor.ts";
import type { Reader } from "../../swarm/store/memory.ts";
import { isLiveTask, taskName } from "./convert.ts";
import { hasOtherManagers, readSkeinStore } from "./export.ts";
import { confirm, refuse } from "./findings.ts";
import { localDataFindings } from "./local-data.ts";
import { readSkeinNode, skeinMembership } from "./skein-node.ts";
import {
  exclusiveDevices,
  httpsUnderDocker,
  jobThatWouldStart,
  lostAlerts,
  pinByCommand,
  skeinOnlyInNetwork,
  skeinOnlyInTask,
} from "./skein-only.ts";
import { expiredCertificate, swarmHealth } from "./swarm-health.ts";
import type { LocalData, ReturnCheckOptions, TakeoverFinding } from "./types.ts";
import { hiddenImageVolumes, lostDefaultPins, lostPinsOnWorker } from "./volume-findings.ts";

export async function checkSwarmReturn(
  { skeinDir, unlockKey, local }: ReturnCheckOptions,
  now = Date.now(),
): Promise<TakeoverFinding[]> {
  try {
    if (!skeinMembership(skeinDir)) return [];
    const node = readSkeinNode(skeinDir, unlockKey);
    const { certPem, identity } = node.credentials;
    const expired = expiredCertificate(certPem, now);
    if (expired.length > 0) return expired;
    if (!node.state.manager) return workerFindings(skeinDir, local);
    if (hasOtherManagers(skeinDir) && !runningEtcd(skeinDir)) {
      const otherwise = `demote and remove this node on another manager, move ${skeinDir} away, and join again afterwards`;
      const remedy = `start skeind, then demote either this node or all the others; if it cannot start, ${otherwise}`;
      return [refuse("swarm", "it has other managers", remedy)];
    }
    const { objects } = await readSkeinStore(skeinDir, node, true);
    const stranded = local ? localDataFindings(objects.tasksOfNode(identity.cn), local, objects) : [];
    return [
      ...swarmReturnFindings(objects, identity.cn),
      ...hiddenImageVolumes(objects.all("task"), local, objects),
      ...stranded,
    ];
  } catch (error) {
    const remedy =
      "for a locked swarm, give the key that `docker swarm unlock-key` shows; else wait until `docker info` shows this node as active";
    return [refuse("swarm", messageOf(error), remedy)];
  }
}

/**
 * Checks the tasks of a worker. The scheduler keeps new tasks that need Skein off a Docker node, but tasks that are
 * already assigned to this node would start again under Docker.
 */
function workerFindings(skeinDir: string, local: LocalData | undefined): TakeoverFinding[] {
  const remedy = "drain this node first, so that its tasks move to nodes that run Skein";
  const tasks = readAssignedTasks(join(skeinDir, "worker")).filter(isLiveTask);
  const findings = tasks.flatMap((task) => [
    ...(task.serviceId ? skeinOnlyInTask(task, remedy) : []),
    ...exclusiveDevices(task, remedy),
    ...task.networks.flatMap(({ network }) => (network ? skeinOnlyInNetwork(network, remedy) : [])),
  ]);
  findings.push(...lostPinsOnWorker(tasks), ...hiddenImageVolumes(tasks, local));
  if (local) findings.push(...localDataFindings(tasks, local));
  return [...new Map(findings.map((finding) => [JSON.stringify(finding), finding])).values()];
}

/** The findings on a manager. */
export function swarmReturnFindings(objects: Reader, ownId: string): TakeoverFinding[] {
  const members = objects.all("node").flatMap(({ id, managerStatus }) => (managerStatus ? id : []));
  const [cluster] = objects.all("cluster");
  const held = objects.all("task").filter((task) => task.desiredState === TaskState.READY && task.waitReason);
  return [
    ...swarmHealth(objects, ownId, members),
    ...httpsUnderDocker(objects),
    ...objects.all("network").flatMap((network) => skeinOnlyInNetwork(network)),
    ...objects.all("service").flatMap((service) => {
      if (nameOf(service) === HTTPS_PROXY) return [];
      const slot = { service, slot: 1n, nodeId: "", desiredState: TaskState.RUNNING };
      return [...skeinOnlyInTask(newTask(slot, [], { cluster, wall: 0 })), ...jobThatWouldStart(service, objects)];
    }),
    ...objects.all("service").flatMap(pinByCommand),
    ...lostDefaultPins(objects),
    ...lostAlerts(objects),
    ...objects.all("task").flatMap((task) => (isLiveTask(task) ? exclusiveDevices(task) : [])),
    ...held.map((task) =>
      confirm(
        `task ${taskName(task)}`,
        `Docker would start it, although it is held back: ${task.waitReason}`,
        "wait until it runs, or accept that",
      ),
    ),
  ];
}
