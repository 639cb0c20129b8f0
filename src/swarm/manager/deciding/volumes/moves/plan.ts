/**
 * Plans a volume move from the store alone: the volumes and slots that it includes, and any reasons to refuse it. This
 * module is pure.
 */
import type { Node, Task, VolumeMove, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type, NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { notFound } from "../../../../../base/errors.ts";
import { composeAdvice, isComposeService } from "../../../../specs/compose-services.ts";
import { hasFeature, managersLacking } from "../../../../specs/features.ts";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isAccessTask } from "../../../../volumes/access.ts";
import type { StoredMovePlan } from "../../../../volumes/move-status.ts";
import type { MoveRefusal } from "../../../../volumes/move-views.ts";
import { anonymousPaths, isBindPath, mountsOf, storageName } from "../../../../volumes/storage.ts";
import { allPinsInForce } from "../../records/volume.ts";
import { FilterPipeline } from "../../scheduler/filters.ts";
import { NodeSet } from "../../scheduler/nodes.ts";
import { coveredStorage, declaresDatabase, looseDirectories, stays, uncoveredStorage } from "../../records/pinned.ts";
import { boundBy } from "../pins/pins.ts";
import { book } from "../../scheduler/place.ts";
import { isDesiredRunning, isGlobal, isJob, isLost, isOnNode, isReconnecting } from "../../../common/tasks.ts";
import { reportedServer } from "../writers/servers.ts";
import { groupOf, type Member, memberLabel, memberOf } from "./members.ts";
import { allMoves, blocksAccess, isMove, isReinstate, isUnderWay, volumeUsedBy } from "../../records/move.ts";
import { reinstatedTasks } from "./reinstate.ts";
import { convertBind, pinCommandLine, placementAdvice, placementRemedies } from "./remedies.ts";

export interface MoveSubject {
  /** Set if the move is stored already. */
  readonly id?: string;
  readonly serviceId: string;
  readonly slot: bigint;
  /** Empty to check only what does not depend on the target. */
  readonly targetNodeId: string;
}

const refusal = (reason: string, ...commands: string[]): MoveRefusal => ({ reason, commands });

/** The ID of the node that has a slot's data, or why there is none. */
function pinnedSource(member: Member, bound: readonly VolumePin[]): string | MoveRefusal {
  const nodeIds = [...new Set(bound.map(({ nodeId }) => nodeId))];
  const [nodeId] = nodeIds;
  if (nodeId === undefined || bound.every(({ provisional }) => provisional)) {
    return refusal(`${memberLabel(member)} has no pin: it has not started with a local volume`);
  }
  if (nodeIds.includes("")) return refusal(`${memberLabel(member)} was released, and is waiting for a restore`);
  return nodeIds.length > 1 ? refusal(`${memberLabel(member)} has volumes on ${nodeIds.length} nodes`) : nodeId;
}

export function planVolumeMove(subject: MoveSubject, view: Reader): StoredMovePlan {
  const service = view.get("service", subject.serviceId);
  if (!service) throw notFound(`service ${subject.serviceId} not found`);
  const first = memberOf(service, subject.slot, view);
  const name = nameOf(service);
  const pins = allPinsInForce(view);
  const isKnown = pins.some((pin) => pin.serviceName === name && pin.slot === subject.slot);
  if (!isGlobal(service) && !isKnown && first.tasks.every((task) => task.desiredState >= TaskState.REMOVE)) {
    throw notFound(`service ${name} has no slot ${subject.slot}`);
  }
  const refused = (reason: MoveRefusal): StoredMovePlan => ({
    sourceNodeId: "",
    volumes: [],
    restarts: [],
    refusals: [reason],
    warnings: [],
  });
  if (isGlobal(service)) return refused(refusal(`${name} is a global service, whose tasks cannot change their node`));
  if (!stays(service)) return refused(refusal(`${name} is not pinned to its volumes`, pinCommandLine(service)));
  const isFirm = ({ next, service: owner }: Member, source: string) =>
    !isBindPath(source) ||
    (coveredStorage(next, owner).some((it) => it.source === source) && !looseDirectories(next, owner).includes(source));
  const all = boundBy(pins, name, first.next).flat();
  const firm = all.filter(({ source }) => isFirm(first, source));
  const bound = firm.length > 0 ? firm : all;
  if (bound.some(({ displaced }) => displaced)) {
    return refused(
      refusal(
        `${memberLabel(first)} is waiting for the current copy of its data`,
        `docker service ps --no-trunc ${name}`,
      ),
    );
  }
  const sourceNodeId = pinnedSource(first, bound);
  if (typeof sourceNodeId !== "string") return refused(sourceNodeId);

  const group = groupOf(first, sourceNodeId, view);
  const volumes = [...new Set([...group.values()].flat())].filter((source) => !isBindPath(source)).sort();
  const source = view.get("node", sourceNodeId);
  const target = view.get("node", subject.targetNodeId);
  const members = [...group.keys()];
  const booked = new Map<Member, Task>();
  const refusals = [
    ...[...group].flatMap(([member, sources]) =>
      sources
        .filter((path) => isBindPath(path) && isFirm(member, path))
        .map((path) => {
          const reason = `${memberLabel(member)} writes to the bind mount ${path}: only volumes can be moved`;
          const { advice, commands } = convertBind(member, path, source, view);
          return refusal(`${reason}${advice}`, ...commands);
        }),
    ),
    ...members.flatMap(databasesLeftBehind),
    ...otherUsers(sourceNodeId, volumes, members, view),
    ...otherMoves(subject, volumes, view),
    ...(source ? nodeRefusals(source, target, view) : [removedSource(first, bound[0]?.hostname || sourceNodeId)]),
    ...(target && target !== source ? targetRefusals(target, members, volumes, booked, view) : []),
  ];
  if (target && target === source) refusals.push(refusal(`${memberLabel(first)} is already on ${nodeNameOf(target)}`));
  if (subject.targetNodeId !== "" && !target) refusals.push(refusal("the target node was removed"));
  const restarting = members.filter((member) => !isJob(member.service) && member.tasks.some(isDesiredRunning));
  const warnings = restarting.flatMap(leftBehind);
  if (source?.spec?.availability === NodeSpec_Availability.PAUSE) {
    warnings.push(`${nodeNameOf(source)} is paused: if the move fails, its stopped tasks wait until it is active`);
  }
  return {
    sourceNodeId,
    volumes,
    restarts: restarting.map((member) => booked.get(member) ?? member.next),
    refusals,
    warnings,
  };
}

/** The tasks that will start on the target, which fetches their images before anything stops. */
export function tasksToPrepare(move: VolumeMove, view: Reader): readonly Task[] {
  if (isReinstate(move)) return reinstatedTasks(move, view);
  if (!isMove(move)) return [view.get("task", move.jobTaskId) ?? []].flat();
  return view.get("service", move.serviceId) ? planVolumeMove(move, view).restarts : [];
}

export const incomingTasks = (nodeId: string, view: Reader): Task[] =>
  allMoves(view)
    .filter((move) => isUnderWay(move) && move.targetNodeId === nodeId)
    .flatMap((move) => tasksToPrepare(move, view).map((task) => ({ ...task, nodeId })));

function otherUsers(
  nodeId: string,
  volumes: readonly string[],
  members: readonly Member[],
  view: Reader,
): MoveRefusal[] {
  const users = view.tasksOfNode(nodeId).filter((task) => isOnNode(task) && volumeUsedBy(task, volumes));
  return [...Map.groupBy(users, ({ serviceId }) => serviceId)].flatMap(([id, [task]]) => {
    const service = view.get("service", id);
    if (!service || !task || isAccessTask(task) || members.some((member) => member.service.id === id)) return [];
    if (stays(service)) return [];
    const uses = `${nameOf(service)} also uses volume ${volumeUsedBy(task, volumes)}`;
    if (isGlobal(service) && isComposeService(service))
      return refusal(
        `the global service ${uses}; ${composeAdvice(`add node.id!=${nodeId} to its deploy.placement.constraints`)}`,
      );
    return isGlobal(service)
      ? refusal(
          `the global service ${uses}`,
          `docker service update --constraint-add 'node.id!=${nodeId}' --detach ${nameOf(service)}`,
        )
      : refusal(`${uses}, and would not follow it`, pinCommandLine(service));
  });
}

function otherMoves({ id }: MoveSubject, volumes: readonly string[], view: Reader): MoveRefusal[] {
  return allMoves(view).flatMap((move) => {
    if (move.id === id) return [];
    const slot = `${move.serviceName}.${move.slot}`;
    if (isMove(move) && isUnderWay(move)) {
      return refusal(`${slot} is being moved, and one move runs at a time`, `skein service move --cancel ${slot}`);
    }
    if (!blocksAccess(move, volumes)) return [];
    const names = `volume ${move.volumes.join(", ")}`;
    if (isReinstate(move)) return refusal(`an old copy of ${names} is being restored on ${move.targetName}`);
    return refusal(
      isMove(move)
        ? `an earlier move of ${names} is waiting for ${move.targetName}`
        : `job ${move.serviceName} has ${names}`,
    );
  });
}

function removedSource(member: Member, name: string): MoveRefusal {
  const repin = `skein service repin ${memberLabel(member)} NODE  # if that host has rejoined as NODE`;
  return refusal(`node ${name}, which has the data, was removed`, repin);
}

function nodeRefusals(source: Node, target: Node | undefined, view: Reader): MoveRefusal[] {
  const managers = managersLacking(view.all("node"), "volume-move");
  const down = [...new Set([source, target ?? source])].filter(isLost);
  const older = [...new Set([source, target ?? source, ...managers])].filter(
    (node) => !hasFeature(node, "volume-move"),
  );
  return [
    ...down.map((node) => refusal(`node ${nodeNameOf(node)} is down`)),
    ...older.map((node) =>
      refusal(
        `${managers.includes(node) ? "manager" : "node"} ${nodeNameOf(node)} cannot move volumes: ` +
          "it runs Docker or lacks rsync",
      ),
    ),
  ];
}

/**
 * The reasons why the target cannot take the slots. Also fills `booked` with the tasks as the scheduler would assign
 * them.
 */
export function targetRefusals(
  target: Node,
  members: readonly Member[],
  volumes: readonly string[],
  booked: Map<Member, Task>,
  view: Reader,
) {
  const name = nodeNameOf(target);
  const taken = allPinsInForce(view).filter((pin) => pin.nodeId === target.id && volumes.includes(pin.source));
  const refusals = taken.map((pin) =>
    refusal(`${name} has its own volume ${pin.source}, to which ${pin.serviceName}.${pin.slot} is pinned`),
  );
  const nodes = NodeSet.of(view);
  const info = nodes.get(target.id);
  if (!info || isLost(target)) return refusals;
  if (target.status && isReconnecting(target)) {
    info.node = { ...target, status: { ...target.status, state: NodeStatus_State.READY } };
  }
  for (const member of members) {
    const pipeline = new FilterPipeline(member.next, nodes.all());
    if (!pipeline.check(info)) {
      const why = pipeline.explain().replace(/^no suitable node \((.*?)( on 1 node)?\)/, "$1");
      const commands = placementRemedies(member.service, target, view);
      const advice = placementAdvice(member.service, commands);
      refusals.push(refusal(`${memberLabel(member)} cannot run on ${name}: ${why}${advice}`, ...commands));
    } else if (!isJob(member.service) && member.tasks.some(isDesiredRunning)) {
      booked.set(member, { ...member.next, assignedGenericResources: [...book(member.next, info).generic] });
    }
  }
  return refusals;
}

function databasesLeftBehind(member: Member): MoveRefusal[] {
  const { next, service, tasks } = member;
  return uncoveredStorage(next, service)
    .filter((it) => (declaresDatabase(service) && it.isLocalVolume) || tasks.some((task) => reportedServer(task, it)))
    .map(({ source }) =>
      refusal(`${memberLabel(member)} has a database in ${storageName(source)}, which cannot be copied`),
    );
}

function leftBehind(member: Member): string[] {
  const { next, tasks } = member;
  const binds = mountsOf(next).filter(({ type, readonly }) => type === Mount_Type.BIND && readonly);
  return [
    ...[...new Set([next, ...tasks.filter(isDesiredRunning)].flatMap(anonymousPaths))].map(
      (path) => `${memberLabel(member)} gets an empty anonymous volume at ${path}, as at every restart`,
    ),
    ...binds.map(({ source }) => `${memberLabel(member)} reads the bind mount ${source}, which is not copied`),
    ...[
      ...uncoveredStorage(next, member.service).map(({ source }) => source),
      ...looseDirectories(next, member.service),
    ].map((source) => `${memberLabel(member)} writes to ${storageName(source)}, which is not copied`),
  ];
}
