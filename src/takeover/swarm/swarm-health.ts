/** Checks that the swarm is stable enough for its manager to change engines, and warns of the consequences. Pure. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  IssuanceStatus_State,
  NodeRole,
  NodeStatus_State,
  RestartPolicy_RestartCondition,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { validityOf } from "../../swarm/ca/certificates.ts";
import { isDirty } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { constraintsOf, meets } from "../../swarm/manager/deciding/records/constraints.ts";
import type { Reader } from "../../swarm/store/memory.ts";
import { isServing, isUpdating, taskName } from "./convert.ts";
import { confirm, hostnameOf, nameIn, refuse, warn } from "./findings.ts";
import type { TakeoverFinding } from "./types.ts";
import { shellWord } from "../../base/quoting.ts";

export function expiredCertificate(certPem: string, now: number): TakeoverFinding[] {
  const { notAfter } = validityOf(certPem);
  if (notAfter > now) return [];
  const problem = `its certificate expired on ${new Date(notAfter).toISOString()}`;
  return [refuse("this node", problem, "correct the clock, or leave the swarm and join it again")];
}

function nodeFindings(node: Node, isOtherManager: boolean): TakeoverFinding[] {
  const object = `node ${hostnameOf(node)}`;
  const name = hostnameOf(node);
  if (isOtherManager) {
    const remedy =
      node.spec?.desiredRole === NodeRole.MANAGER
        ? `a manager changes its engine only as the last one: run \`docker node demote ${shellWord(name)}\`, or demote this node and convert it as a worker`
        : "wait until its demotion has finished";
    return [refuse(object, "it is a manager too", remedy)];
  }
  if (node.certificate?.status?.state === IssuanceStatus_State.PENDING && node.certificate.certificate.length === 0) {
    return [
      refuse(
        object,
        "it is joining the swarm",
        `wait until it has joined, or run \`docker node rm ${node.id}\`, which revokes its certificate`,
      ),
    ];
  }
  if (node.status?.state === NodeStatus_State.READY) return [];
  return [
    warn(
      object,
      "it is not connected",
      "it finds the swarm again only if it knows this manager's address; start it first",
    ),
  ];
}

/** Reports a paused update: once stopped, a task that it has not reached is replaced with the version that failed. */
function pausedUpdate(service: Service, running: readonly Task[], objects: Reader, ownId: string): TakeoverFinding[] {
  const state = service.updateStatus?.state;
  if (state !== UpdateStatus_UpdateState.PAUSED && state !== UpdateStatus_UpdateState.ROLLBACK_PAUSED) return [];
  const older = running.filter((task) => isDirty(service, task, objects.get("node", task.nodeId)));
  if (older.length === 0) return [];
  const remedy =
    state === UpdateStatus_UpdateState.PAUSED
      ? `run \`docker service rollback ${nameIn(service)}\` first`
      : "update it to a version that works first";
  const names = older.map(taskName).sort().join(", ");
  const problem = `its update is paused, so converting or draining their nodes replaces ${names} with the version that failed`;
  return [
    (older.some(({ nodeId }) => nodeId === ownId) ? confirm : warn)(`service ${nameIn(service)}`, problem, remedy),
  ];
}

function serviceFindings(
  service: Service,
  objects: Reader,
  ownId: string,
  others: ReadonlySet<string>,
): TakeoverFinding[] {
  const object = `service ${nameIn(service)}`;
  if (isUpdating(service)) return [refuse(object, "an update is in progress", "wait until it has completed or paused")];
  const findings: TakeoverFinding[] = [];
  const running = objects.tasksOfService(service.id).filter(isServing);
  const own = running.filter(({ nodeId }) => nodeId === ownId);
  if (own.length > 0 && service.spec?.task?.restart?.condition === RestartPolicy_RestartCondition.NONE) {
    const problem = `its restart condition is none, so ${own.map(taskName).join(", ")} on this node will not start again`;
    findings.push(warn(object, problem, `run \`docker service update --force ${nameIn(service)}\` afterwards`));
  } else if (own.length > 0 && own.length === running.length) {
    const problem = "all of its tasks run on this node, so it is unavailable until they have restarted";
    findings.push(warn(object, problem, "drain this node first if the service can run elsewhere"));
  }
  findings.push(...pausedUpdate(service, running, objects, ownId));
  const constraints = constraintsOf(service.spec?.task) ?? [];
  const displaced = running.filter(({ nodeId }) => {
    const node = others.has(nodeId) ? objects.get("node", nodeId) : undefined;
    return node && meets(node, constraints) && !meets({ ...node, role: NodeRole.WORKER }, constraints);
  });
  if (displaced.length > 0) {
    const problem = `it must run on managers, so demoting the others stops ${displaced.map(taskName).join(", ")}`;
    findings.push(warn(object, problem, "constrain it by a node label instead, if it does not need a manager's API"));
  }
  return findings;
}

/** `members` are the node ids in the Raft group. */
export function swarmHealth(objects: Reader, ownId: string, members: readonly string[]): TakeoverFinding[] {
  const nodes = objects.all("node").filter(({ id }) => id !== ownId);
  const others = new Set(members.filter((id) => id !== ownId));
  for (const { id, spec } of nodes) if (spec?.desiredRole === NodeRole.MANAGER) others.add(id);
  const rotating = objects.all("cluster").some(({ rootCa }) => rootCa?.rootRotation);
  return [
    ...(rotating
      ? [
          refuse(
            "swarm",
            "its root CA is being rotated",
            "wait until `docker info` shows no rotation; remove nodes that are down",
          ),
        ]
      : []),
    ...[...others]
      .filter((id) => !objects.get("node", id))
      .map((id) =>
        refuse(
          `node ${id}`,
          "it was removed but is still a Raft member",
          "run `docker swarm init --force-new-cluster` on this manager, which removes all other managers and discards the changes that this one has not received",
        ),
      ),
    ...nodes.flatMap((node) => nodeFindings(node, others.has(node.id))),
    ...objects.all("service").flatMap((service) => serviceFindings(service, objects, ownId, others)),
  ];
}
