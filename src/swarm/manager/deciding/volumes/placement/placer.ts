/**
 * Places tasks with regard to their data: pins and groups, other writers, volumes that nodes already have, and volume
 * moves in progress. This module is pure.
 */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { type Overlay, scratchOver } from "../../../../store/transaction.ts";
import { KnownCopies } from "../../../../volumes/copies.ts";
import { storageName } from "../../../../volumes/storage.ts";
import type { Reader } from "../../../../store/memory.ts";
import { isAccessTask } from "../../../../volumes/access.ts";
import { isLost } from "../../../common/tasks.ts";
import { allPinsInForce, editPins, pinsOn } from "../../records/volume.ts";
import type { PassRules } from "../../scheduler/rules.ts";
import { awaitedNode } from "../copies/awaited.ts";
import { holdsAgainst, type VolumeHold, volumeHolds } from "../moves/holds.ts";
import { coveredStorage, modelTask, pinnedModel, taskStays } from "../../records/pinned.ts";
import { replicaWait } from "../writers/replicas.ts";
import { writerWait, writerWaitOn } from "../writers/waits.ts";
import { placeAccessJob } from "./access-placement.ts";
import { type Binding, bindingOf } from "./binding.ts";
import { keepRoom, needsRoom, roomPinOf } from "./kept-room.ts";
import type { NewStacks } from "./new-stacks.ts";
import { placeAfterPredecessor } from "./predecessor.ts";
import { placeAvoidingPressure } from "../../scheduler/disk-pressure.ts";
import { FilterPipeline } from "../../scheduler/filters.ts";
import type { NodeInfo, NodeSet } from "../../scheduler/nodes.ts";
import { type Placed, placeTasks } from "../../scheduler/place.ts";
import { nameOf, nodeNameOf } from "../../../../status/names.ts";
import { chooseFirstPin, type FirstPinChoice, needsVolumeSearch, volumesWithOptions } from "./first-pin.ts";
import type { VolumeSearches } from "./volume-searches.ts";
import { allows, excludesNode, mayRunOn, pinnedSources, pinSlot } from "../pins/pins.ts";
import { movedAwayText, pinWaitText } from "./wait-texts.ts";

export type PinRemarks = Pick<FirstPinChoice, "note" | "warning" | "unanswered">;

interface PinnedPlacement extends Placed {
  /** The note and the warning to show with the task that was placed. */
  readonly remarks?: PinRemarks;
  /** Whether the task waits for another service or for a copy of its volume, rather than only for a suitable node. */
  readonly awaitsData?: boolean;
}

/** What only the leader's scheduler knows. Without it, as in a preview, a first pin waits and searches for nothing. */
export interface FirstPinInputs {
  readonly searches: VolumeSearches | undefined;
  readonly stacks: NewStacks;
  /** It becomes `PinnedPlacer.awaitingData`. */
  readonly awaitingData: Set<string>;
}

/** During a wait of the usual length, the task keeps its status. */
const later: PinnedPlacement = { placements: [], unplaced: [], explanation: "" };

const separateText = (service: Service): string =>
  "waiting for another node: each that could run it has another replica's volume. " +
  `Add a node, or lower the replicas with 'docker service scale ${nameOf(service)}=NUMBER'`;

const dataWaitOf = (task: Task, explanation: string): PinnedPlacement => ({
  placements: [],
  unplaced: [task],
  explanation,
  awaitsData: true,
});

type Attempt = Readonly<{ service: Service; task: Task; binding: Binding; all: NodeInfo[]; now: number }>;

/** A group's first task decides for all, so it takes a node that all their constraints allow, if there is one. */
function nodesForGroup({ service, task, binding: { followers } }: Attempt, among: NodeInfo[]): NodeInfo[] {
  const members = [pinnedModel(task, service), ...followers.map(modelTask)];
  const common = followers.length > 0 ? among.filter(({ node }) => members.every((it) => mayRunOn(it, node))) : [];
  return common.length > 0 ? common : among;
}

/** Schedules tasks. Those of pinned services are scheduled one at a time, so that each sees the earlier pins. */
export class PinnedPlacer implements PassRules {
  /** The pending tasks that wait for another writer or for a copy of their volume. No room is kept for them. */
  readonly awaitingData: Set<string>;
  /** The tasks for which room was kept. */
  readonly roomHolders: string[] = [];
  /** By the ID of each task that was placed. */
  readonly remarks = new Map<string, PinRemarks | undefined>();
  /** The services that must record these volumes before their tasks are placed. */
  readonly withOptions: { readonly serviceId: string; readonly volumes: readonly string[] }[] = [];
  /** The store, with the pins of the tasks that were placed so far. */
  readonly #view: Overlay;
  readonly #holds: readonly VolumeHold[];
  readonly #awaited: Node | undefined;
  #known: KnownCopies | undefined;
  readonly #inputs: FirstPinInputs | undefined;

  constructor(view: Reader, inputs?: FirstPinInputs) {
    this.#inputs = inputs;
    this.awaitingData = inputs?.awaitingData ?? new Set();
    this.#view = scratchOver(view);
    const awaited = awaitedNode(view);
    this.#awaited = awaited && allPinsInForce(view).length > 0 ? awaited : undefined;
    this.#holds = volumeHolds(view.all("cluster")[0]);
  }

  /** A placer for a preview that continues in another state of the store, with the pins that this one has added. */
  withView(view: Reader): PinnedPlacer {
    const placer = new PinnedPlacer(view);
    const records = this.#view.writes().flatMap(({ id }) => this.#view.get("pin", id) ?? []);
    editPins(placer.#view, records, () => records.flatMap(({ pins }) => pins));
    return placer;
  }

  hasPrecedence(task: Task): boolean {
    return needsRoom(task) && (isAccessTask(task) || roomPinOf(task, this.#view) !== undefined);
  }

  keepRoomFrom(tasks: readonly Task[], nodes: NodeSet, now: number): Disposable {
    const kept = tasks.some(needsRoom) ? keepRoom(nodes, this.awaitingData, this.#view, now) : [];
    for (const { task } of kept) this.roomHolders.push(task.id);
    return {
      [Symbol.dispose]() {
        for (const { task, nodeId } of kept) nodes.get(nodeId)?.remove(task.id);
      },
    };
  }

  /** The pins may have changed since the preferred node was chosen. */
  overridesPreference(task: Task): boolean {
    const service = this.#view.get("service", task.serviceId);
    return service !== undefined && coveredStorage(task, service).length > 0;
  }

  holdOn(task: Task, nodeId: string): string | undefined {
    return holdsAgainst(this.#holds, task).find((hold) => hold.nodeId === nodeId)?.reason;
  }

  /** Like `placeTasks`. `service` is the tasks' service. */
  placeAll(
    tasks: readonly Task[],
    all: NodeInfo[],
    now: number,
    service = this.#view.get("service", tasks[0]?.serviceId ?? ""),
  ): Placed[] {
    const isPinned = service && tasks[0] && taskStays(tasks[0], service);
    if (this.#awaited && (tasks.some(isAccessTask) || isPinned)) {
      const explanation = `waiting for node ${nodeNameOf(this.#awaited)} to report its volumes to the restored managers`;
      return [{ placements: [], unplaced: [...tasks], explanation }];
    }
    if (tasks.some(isAccessTask)) return tasks.map((task) => placeAccessJob(task, all, now, this.#view));
    if (isPinned) {
      // The lowest slots get the existing volumes, and must take them before the others spread.
      const bySlot = tasks.toSorted((a, b) => Number(a.slot - b.slot));
      return bySlot.map((task) => {
        const placed = this.#placePinned(service, task, all, now);
        if (placed.awaitsData) this.awaitingData.add(task.id);
        this.remarks.set(task.id, placed.remarks);
        return placed;
      });
    }
    const due = tasks.filter((task) => !service || !this.#inputs?.stacks.delays(task, service, this.#view));
    const isRestricted = (task: Task) =>
      holdsAgainst(this.#holds, task).length > 0 || all.some((info) => this.#tombstoneFor(task, info));
    if (!due.some(isRestricted)) return [this.#placeByPreference(due, all, now, all)];
    return due.map((task) => this.#placeUnpinned(task, all, now));
  }

  /** Avoids the nodes on which the task's volume is on hold. If its data is on such a node, the task waits instead. */
  #placeUnpinned(task: Task, all: NodeInfo[], now: number): Placed {
    const holds = holdsAgainst(this.#holds, task).filter(({ nodeId }) => !isLost(this.#view.get("node", nodeId)));
    const free = all.filter(({ node }) => !holds.some(({ nodeId }) => nodeId === node.id));
    const home = holds.find(({ nodeId }) => nodeId === task.predecessor?.nodeId);
    const placed = this.#placeOne(task, all, now, home ? [] : free);
    const hold = home ?? holds[0];
    return hold ? { ...placed, explanation: hold.reason, cause: hold.reason } : placed;
  }

  /** A node refuses the name of a volume that has moved away from it. The report of its return may follow the pin. */
  #tombstoneFor(task: Task, { node }: NodeInfo): string | undefined {
    const isBack = (name: string) => pinsOn([{ source: name }], this.#view).some((pin) => pin.nodeId === node.id);
    return node.volumeCopies.find(
      ({ tombstone, name }) => tombstone && pinnedSources(task).includes(name) && !isBack(name),
    )?.name;
  }

  #placeOne(task: Task, all: NodeInfo[], now: number, allowed: NodeInfo[]): Placed {
    const refusing = allowed.filter((info) => this.#tombstoneFor(task, info));
    const placed = this.#placeByPreference(
      [task],
      all,
      now,
      allowed.filter((info) => !refusing.includes(info)),
    );
    const fitting = placed.unplaced.length > 0 && refusing.find((info) => new FilterPipeline(task, all).check(info));
    if (!fitting) return placed;
    const explanation = movedAwayText(fitting.node, this.#tombstoneFor(task, fitting) ?? "");
    return { placements: [], unplaced: [task], explanation };
  }

  #placeByPreference(tasks: readonly Task[], all: NodeInfo[], now: number, allowed: NodeInfo[]): Placed {
    const onPreferredNode = (task: Task) => {
      const info = task.preferredNodeId !== "" && allowed.find(({ node }) => node.id === task.preferredNodeId);
      return info ? placeTasks([task], all, now, [info]).placements : [];
    };
    const first = tasks.flatMap(
      (task) => placeAfterPredecessor(task, all, now, this.#view, allowed) ?? onPreferredNode(task),
    );
    const placed = new Set(first.map(({ task }) => task));
    const others = tasks.filter((task) => !placed.has(task));
    const rest = placeAvoidingPressure(others, all, now, allowed);
    return { ...rest, placements: [...first, ...rest.placements] };
  }

  #placePinned(service: Service, task: Task, all: NodeInfo[], now: number): PinnedPlacement {
    const view = this.#view;
    // A further replica has yet to get the anonymous volume in which the first has its database.
    const further = replicaWait(task, service, view);
    if (further) return dataWaitOf(task, further);
    if (coveredStorage(task, service).length === 0) return this.#placeUnpinned(task, all, now);
    const binding = bindingOf(task, service, view);
    const reason = writerWait(task, service, binding.bound, view);
    if (reason) return dataWaitOf(task, reason);
    if (binding.bound.length === 0 && this.#inputs?.stacks.delays(task, service, view)) return later;
    const eligible = all.filter(
      ({ node }) => allows(binding.bound, node) && !excludesNode(task, { nodeId: node.id, hostname: "" }, view),
    );
    const waits = new Map(
      eligible.flatMap((info) => {
        if (binding.taken.has(info.node.id)) return [[info, separateText(service)] as const];
        const wait = isLost(info.node) ? undefined : writerWaitOn(info.node.id, task, service, view);
        return wait ? [[info, wait] as const] : [];
      }),
    );
    const among = all.filter((info) => !waits.has(info));
    const placed = this.#placeWithCopy({ service, task, binding, all, now }, among);
    const [wait] = waits.values();
    return wait && placed.unplaced.length > 0 && !placed.awaitsData ? dataWaitOf(task, wait) : placed;
  }

  /** Before a slot's first pin, this looks for an existing copy of its volume. */
  #placeWithCopy(attempt: Attempt, among: NodeInfo[]): PinnedPlacement {
    const { service, task, binding } = attempt;
    const searches = this.#inputs?.searches;
    const { warning } = binding;
    if (!searches || !needsVolumeSearch(binding, nameOf(service))) {
      return { ...this.#place(attempt, nodesForGroup(attempt, among)), remarks: { warning } };
    }
    const result = searches.resultFor(binding.model);
    if (!result) {
      const reason = searches.waitOf(task);
      return reason ? dataWaitOf(task, reason) : later;
    }
    const volumes = volumesWithOptions(task, service, result);
    if (volumes.length > 0) {
      this.withOptions.push({ serviceId: service.id, volumes });
      return later;
    }
    const choice = chooseFirstPin(binding, service, result, this.#view);
    if (choice.wait) return dataWaitOf(task, choice.wait);
    const remarks = { ...choice, warning: [warning, choice.warning].filter(Boolean).join("; ") };
    const { copy } = choice;
    if (!copy) return { ...this.#place(attempt, nodesForGroup(attempt, among)), remarks };
    const there = among.filter(({ node }) => node.id === copy.node.id);
    const placed = this.#place(attempt, there);
    if (placed.placements.length > 0) return { ...placed, remarks };
    const names = copy.volumes.map(({ name }) => storageName(name)).join(" and ");
    return dataWaitOf(
      task,
      `waiting for node ${nodeNameOf(copy.node)}, which has ${names}: ${placed.cause ?? placed.explanation}. ` +
        `To start without that data, run 'skein service repin --force ${nameOf(service)}.${task.slot} NODE'`,
    );
  }

  #place({ service, task, binding: { bound }, all, now }: Attempt, among: NodeInfo[]): Placed {
    const refuse = (explanation: string): Placed => ({ placements: [], unplaced: [task], explanation });
    const pinned = among.filter(({ node }) => allows(bound, node));
    const holdOn = ({ node }: NodeInfo) => this.holdOn(task, node.id);
    const allowed = pinned.filter((info) => !holdOn(info));
    const hold = pinned
      .filter(({ node }) => !isLost(node))
      .map(holdOn)
      .find(Boolean);
    const placed = this.#placeOne(task, all, now, allowed);
    const info = allowed.find(({ node }) => node.id === placed.placements[0]?.nodeId);
    // The task is not stored yet, so an ordinary claim would lapse.
    if (info) pinSlot(this.#view, service, task, info.node, { chosen: true });
    if (!info && hold) return refuse(hold);
    if (info || bound.length === 0) return placed;
    const copies = () => {
      this.#known ??= new KnownCopies(this.#view.all("node"), allPinsInForce(this.#view));
      return this.#known;
    };
    const explain = (text: string) => pinWaitText(nameOf(service), task.slot, bound, allowed, text, copies, this.#view);
    return { ...refuse(explain(placed.explanation)), cause: explain(placed.cause ?? placed.explanation) };
  }
}
