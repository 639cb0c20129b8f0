/**
 * Previews a service or node change task by task, by running the orchestrator's and scheduler's planners on the
 * hypothetical store. This module is pure. Placements are a prediction: a task that starts later may be scheduled
 * differently.
 */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  NodeRole,
  PortConfig_PublishMode,
  RaftMemberStatus_Reachability,
  TaskState,
  UpdateConfig_UpdateOrder,
} from "#proto/docker/swarmkit/types_pb.js";
import { pushAll } from "../../../base/collections/list.ts";
import type { Clock } from "../../../base/time/clock.ts";
import { nameOf } from "../../status/names.ts";
import type { Reader } from "../../store/memory.ts";
import { scratchOver } from "../../store/transaction.ts";
import type { ManagerCount, Preview, PreviewStep } from "../../types.ts";
import { updatePins } from "./volumes/pins/in-place.ts";
import { PinnedPlacer } from "./volumes/placement/placer.ts";
import { needsSingleWriter, stays } from "./records/pinned.ts";
import { tasksToEvict } from "./orchestrator/enforcer.ts";
import { canPrefetch, fetchesFirst, imageKeyOf } from "./plan/fetching/fetch-rules.ts";
import { mayWaitForRoom, outdatedTasksOfOtherUpdates } from "./plan/fetching/room.ts";
import type { OrchestratorInputs } from "./plan/inputs.ts";
import { jobSteps } from "./plan/jobs.ts";
import { readSlot } from "./plan/slots/read-slot.ts";
import { withBatchRetried } from "./plan/rollouts/batch.ts";
import { readSlots } from "./plan/slots/scaling.ts";
import { isOccupied } from "./plan/slots/slot.ts";
import { slotSteps } from "./plan/slots/steps.ts";
import { ownStop, requestedStop } from "./plan/slots/stops.ts";
import { slotHistory, updatedTask } from "./plan/tasks/next-task.ts";
import { dataWait, exclusionText, pinInputs } from "./volumes/pins/excluded-data.ts";
import { moveWarning } from "./volumes/placement/predecessor.ts";
import { FilterPipeline } from "./scheduler/filters.ts";
import { NodeSet } from "./scheduler/nodes.ts";
import { schedulePass } from "./scheduler/pass.ts";
import { book, type Placed } from "./scheduler/place.ts";
import { isDesiredRunning, isGlobal, isJob, isOnNode, isOver, slotOf, stateOf } from "../common/tasks.ts";
import { withSlotRecords } from "./migrations/slots.ts";
import { storedInputs } from "./volumes/slot-volumes.ts";

/** A planned task and the task that it replaces. */
interface PlannedTask {
  readonly fresh: Task;
  readonly old: Task | undefined;
  readonly what: PreviewStep["what"];
}

/** The context for simulating the placement of one service's tasks. */
interface Site {
  readonly service: Service;
  readonly view: Reader;
  readonly nodes: NodeSet;
  readonly place: (tasks: readonly Task[]) => Placed[];
}

const siteOf = (service: Service, view: Reader, nodes: NodeSet, placer: PinnedPlacer, clock: Clock): Site => ({
  service,
  view,
  nodes,
  place: (tasks) => placer.placeAll(tasks, nodes.all(), clock.steady(), service),
});

export function previewService(service: Service, stored: Reader, clock: Clock): Preview {
  const view = scratchOver(withSlotRecords(stored, clock.now()));
  const rollback = service.updateStatus !== undefined;
  const config = rollback ? service.spec?.rollback : service.spec?.update;
  const startFirst = config?.order === UpdateConfig_UpdateOrder.START_FIRST && !needsSingleWriter(service);
  const pace = { parallelism: Number(config ? config.parallelism : 1n), startFirst };
  const before = view.get("service", service.id) ?? service;
  // The same update may pin the service.
  updatePins(view, before, service);
  const plan = planOf(inputsOf(service, view, clock));
  const placer = new PinnedPlacer(view);
  const isUnchanged = plan.wishes.length === 0 && plan.gone.length === 0;
  // The update may free room for the tasks of any service, or end the wait of its own.
  const pending = (isUnchanged ? view.tasksOfService(service.id) : view.all("task")).filter(awaitsNode);
  const nodes = isUnchanged && pending.length === 0 ? new NodeSet() : NodeSet.of(view);
  const { steps, blockedBy } = settle(plan, siteOf(service, view, nodes, placer, clock), pace);
  const after = withoutTasks(withObject(view, "service", service), plan.gone);
  const inputsAfter = { view: after, nodes, placer: placer.withView(after), clock };
  const starts = pendingStarts(pending, new Set(touchedTasks(plan)), inputsAfter);
  pushAll(steps, starts);
  return {
    stay: plan.stay - starts.filter(({ serviceId }) => serviceId === service.id).length,
    steps,
    ...(blockedBy !== undefined && { blockedBy }),
    ...(!startFirst && awaitsImages(service, plan, steps, view) && { fetchesFirst: true }),
    ...pace,
    ...(plan.waiting.length > 0 && { waiting: plan.waiting }),
    ...(stays(before) && !stays(service) && { unpins: true }),
  };
}

function awaitsImages(service: Service, { wishes }: Plan, steps: readonly PreviewStep[], view: Reader): boolean {
  const changesImage = wishes.some(
    ({ fresh, old, what }) => what === "is replaced" && old && imageKeyOf(old) !== imageKeyOf(fresh),
  );
  const targets = steps.filter(({ what }) => what === "is replaced").map(({ to }) => view.get("node", to));
  return changesImage && fetchesFirst(service) && targets.every((node) => node && canPrefetch(node));
}

const inputsOf = (service: Service, view: Reader, clock: Clock): OrchestratorInputs => ({
  ...storedInputs(service, view, clock.now()),
  isPreview: true,
});

export function previewNode(node: Node, stored: Reader, clock: Clock): Preview {
  const view = withSlotRecords(stored, clock.now());
  const after = withObject(view, "node", node);
  const own = view
    .tasksOfNode(node.id)
    .filter((task) => task.serviceId !== "" && isDesiredRunning(task) && !isOver(task));
  const concerned = new Set(own.map(({ serviceId }) => serviceId));
  for (const service of view.all("service")) if (isGlobal(service)) concerned.add(service.id);
  const nodes = NodeSet.of(after);
  const placer = new PinnedPlacer(after);
  const evicted = new Set(tasksToEvict(node, view.get("node", node.id) ?? node, after));
  const pace = { parallelism: 0, startFirst: false };
  const plans = [...concerned].flatMap((id) => {
    const service = view.get("service", id);
    return service ? { service, plan: planOf(inputsOf(service, after, clock), evicted) } : [];
  });
  const decided = new Set(plans.flatMap(({ plan }) => touchedTasks(plan)));
  const pending = view.all("task").filter(awaitsNode);
  const startPending = () => pendingStarts(pending, decided, { view: after, nodes, placer, clock });
  // Pending tasks are scheduled before new ones exist, and again when others have stopped.
  const steps = startPending();
  for (const { service, plan } of plans) {
    const before = planOf(inputsOf(service, view, clock));
    // Exclude what would happen without this change.
    const anyway = new Set([...before.gone, ...before.wishes.map(({ fresh }) => fresh)].map(slotOf));
    const isNew = (task: Task) => !anyway.has(slotOf(task));
    const wishes = plan.wishes.filter(({ fresh }) => isNew(fresh));
    const site = siteOf(service, after, nodes, placer, clock);
    pushAll(steps, settle({ ...plan, wishes, gone: plan.gone.filter(isNew) }, site, pace).steps);
  }
  if (steps.some(({ from }) => from !== "")) pushAll(steps, startPending());
  const moved = new Set(
    steps.filter(({ from }) => from === node.id).map(({ serviceId, slot }) => `${serviceId}/${slot}`),
  );
  const managers = { before: managersOf(view), after: managersOf(after) };
  return {
    stay: own.filter(({ serviceId, slot }) => !moved.has(`${serviceId}/${slot}`)).length,
    steps,
    ...pace,
    ...(managers.before.total !== managers.after.total && { managers }),
  };
}

const awaitsNode = (task: Task) =>
  task.serviceId !== "" && stateOf(task) === TaskState.PENDING && isDesiredRunning(task);

const touchedTasks = ({ wishes, gone }: Plan): string[] =>
  [...wishes.flatMap(({ old }) => old ?? []), ...gone].map(({ id }) => id);

/** Runs the scheduler on the pending tasks that are not `decided`, and adds those that it places. */
function pendingStarts(
  pending: readonly Task[],
  decided: Set<string>,
  { view, nodes, placer, clock }: { view: Reader; nodes: NodeSet; placer: PinnedPlacer; clock: Clock },
): PreviewStep[] {
  if (pending.length === 0) return [];
  // No room is kept for the tasks that the change replaces.
  for (const id of decided) placer.awaitingData.add(id);
  const due = pending.filter(({ id }) => !decided.has(id));
  const placements = schedulePass(due, { view, nodes, rules: placer, now: clock.steady(), refuse: () => {} });
  return placements.map(({ task, nodeId: to }) => {
    decided.add(task.id);
    const warning = moveWarning(task, to, view);
    const { serviceId, slot } = task;
    return { serviceId, slot: Number(slot), from: "", to, what: "starts", why: "", ...(warning && { warning }) };
  });
}

function managersOf(view: Reader): ManagerCount {
  const all = view.all("node").filter(({ spec }) => spec?.desiredRole === NodeRole.MANAGER);
  const lost = all.filter(
    ({ managerStatus }) => managerStatus && managerStatus.reachability !== RaftMemberStatus_Reachability.REACHABLE,
  );
  const total = all.length;
  return { total, mayFail: Math.max(0, total - Math.floor(total / 2) - 1 - lost.length) };
}

interface Plan {
  readonly wishes: readonly PlannedTask[];
  readonly gone: readonly Task[];
  readonly stay: number;
  readonly waiting: NonNullable<Preview["waiting"]>;
}

/** `evicted` are the tasks that the constraint enforcer would stop. */
function planOf(world: OrchestratorInputs, evicted: ReadonlySet<Task> = new Set()): Plan {
  const { service, view } = world;
  const tasks = view.tasksOfService(service.id);
  const stopOf = (task: Task) => (evicted.has(task) ? requestedStop(task, "eviction") : ownStop(task, world));
  const slots = (isJob(service) ? [] : withBatchRetried(readSlots(world), world)).map((slot) =>
    isOccupied(slot) && evicted.has(slot.current) ? readSlot(slotHistory(slot.place, slot.tasks), world, stopOf) : slot,
  );
  const steps = isJob(service) ? jobSteps(world) : slots.flatMap((slot) => slotSteps(slot, undefined, world));
  const leaving = steps.flatMap((step) => (step.do === "stop" && isDesiredRunning(step.task) ? step.task : []));
  const leavingBySlot = Map.groupBy(leaving, slotOf);
  const wishes = steps.flatMap((step): PlannedTask | [] => {
    if (step.do !== "create") return [];
    const old = leavingBySlot.get(slotOf(step.task))?.[0];
    return { fresh: step.task, old, what: old ? "moves" : "starts" };
  });
  for (const slot of slots) {
    const old = isOccupied(slot) ? slot.current : slot.phase === "finished" && slot.last;
    if (!old || slot.update !== "due") continue;
    wishes.push({ fresh: updatedTask(slot, old, TaskState.READY, world), old, what: "is replaced" });
  }
  const replaced = new Set(wishes.map(({ old }) => old?.id));
  const gone = leaving.filter((task) => !replaced.has(task.id) && !isOver(task));
  const touched = new Set([...replaced, ...gone.map(({ id }) => id)]);
  const waiting = slots.flatMap((slot) => {
    const task = isOccupied(slot) ? slot.current : slot.tasks.at(-1);
    const wait = slot.update === "waiting" && task && dataWait(task, pinInputs(service, view));
    return wait ? { task: `${nameOf(service)}.${slot.key}`, reason: exclusionText(wait) } : [];
  });
  return {
    wishes,
    gone,
    waiting,
    stay: tasks.filter((task) => isDesiredRunning(task) && !isOver(task) && !touched.has(task.id)).length,
  };
}

const isServing = (task: Task): boolean => isDesiredRunning(task) && isOnNode(task);

/** Simulates scheduling, in the order in which it would happen. */
function settle(
  { wishes, gone }: Plan,
  site: Site,
  { parallelism, startFirst }: Pick<Preview, "parallelism" | "startFirst">,
): { steps: PreviewStep[]; blockedBy: string | undefined } {
  const { nodes, view } = site;
  let blockedBy: string | undefined;
  let leaving: readonly Task[] | undefined;
  const step = (task: Task, rest: Omit<PreviewStep, "serviceId" | "slot">): PreviewStep => ({
    serviceId: task.serviceId,
    slot: Number(task.slot),
    ...rest,
  });
  // Withdrawing a successor that has no node changes nothing for its slot.
  const served = new Set(view.tasksOfService(site.service.id).filter(isServing).map(slotOf));
  const stopping = gone.filter((task) => task.nodeId !== "" || !served.has(slotOf(task)));
  const steps = stopping.map((task) => {
    nodes.get(task.nodeId)?.remove(task.id);
    return step(task, { from: task.nodeId, to: "", what: "stops", why: "" });
  });
  // Tasks created together are scheduled together; an update proceeds task by task.
  const together = new Set(wishes.filter(({ fresh, what }) => what !== "is replaced" && fresh.nodeId === ""));
  for (const { old } of together) if (old) nodes.get(old.nodeId)?.remove(old.id);
  const fresh = [...together].map((planned) => withPorts(planned.fresh));
  const found = outcomes(site.place(fresh));
  // Each task that cannot be scheduled uses up one unit of the parallelism, and the update stalls when none is left.
  let turns = parallelism || Number.POSITIVE_INFINITY;
  for (const planned of wishes) {
    const { old, what } = planned;
    const from = old?.nodeId ?? "";
    const add = ({ to, why }: Outcome, waits = false) => {
      const warning = moveWarning(planned.fresh, to, view);
      const staysDown = why !== "" && from !== "" && (what === "moves" || (!startFirst && !waits && turns-- > 0));
      steps.push(
        step(planned.fresh, {
          from,
          to,
          what,
          why,
          ...(staysDown && { staysDown }),
          ...(warning !== "" && { warning }),
        }),
      );
    };
    if (together.has(planned)) {
      add(found.get(planned.fresh.id) ?? nowhere);
      continue;
    }
    const leave = () => old && nodes.get(old.nodeId)?.remove(old.id);
    if (!startFirst) leave();
    const settled = settleOne(withPorts(planned.fresh), site);
    let waits = false;
    if (old && settled.why !== "" && what === "is replaced" && keepsRunning(old, planned.fresh, startFirst, site)) {
      leaving ??= outdatedTasksOfOtherUpdates(site.service, view);
      waits = !fitsWithout(leaving, withPorts(planned.fresh), site);
    }
    if (old && waits) {
      nodes.get(old.nodeId)?.add(old);
      blockedBy ??= settled.why;
    } else leave();
    add(settled, waits);
  }
  return { steps, blockedBy };
}

/** Whether an update leaves the old task running while the new one has no node. */
function keepsRunning(old: Task, fresh: Task, startFirst: boolean, { service, view }: Site): boolean {
  if (stateOf(old) !== TaskState.RUNNING) return false;
  return startFirst || (fetchesFirst(service) && mayWaitForRoom(old, fresh, view));
}

function fitsWithout(leaving: readonly Task[], task: Task, site: Site): boolean {
  for (const { id, nodeId } of leaving) site.nodes.get(nodeId)?.remove(id);
  const { to } = settleOne(task, site);
  site.nodes.get(to)?.remove(task.id);
  for (const other of leaving) site.nodes.get(other.nodeId)?.add(other);
  return to !== "";
}

type Outcome = Pick<PreviewStep, "to" | "why">;
const nowhere: Outcome = { to: "", why: "" };

/** Each task's node, or the reason why it has none, by task ID. */
function outcomes(results: readonly Placed[]): Map<string, Outcome> {
  const found = new Map<string, Outcome>();
  for (const { placements, unplaced, explanation } of results) {
    for (const { task, nodeId } of placements) found.set(task.id, { to: nodeId, why: "" });
    for (const task of unplaced) found.set(task.id, { to: "", why: explanation });
  }
  return found;
}

function settleOne(task: Task, { nodes, place }: Site): Outcome {
  if (task.nodeId !== "") {
    const info = nodes.get(task.nodeId);
    const pipeline = new FilterPipeline(task, nodes.all());
    const fits = info !== undefined && pipeline.check(info);
    if (fits) book(task, info);
    return fits ? { to: task.nodeId, why: "" } : { to: "", why: pipeline.explain() };
  }
  return outcomes(place([task])).get(task.id) ?? nowhere;
}

/** Adds the host-mode ports, which are known before the allocator runs. */
function withPorts(task: Task): Task {
  const { endpoint } = task;
  const ports = endpoint?.spec?.ports.filter(({ publishMode }) => publishMode === PortConfig_PublishMode.HOST) ?? [];
  return endpoint && ports.length > 0 ? { ...task, endpoint: { ...endpoint, ports } } : task;
}

/** A view of the store with this object replaced. */
function withObject(view: Reader, itsKind: "node" | "service", changed: Node | Service): Reader {
  const swap = <T extends { readonly id: string } | undefined>(object: T): T =>
    object?.id === changed.id ? (changed as unknown as T) : object;
  return {
    get: (kind, id) => (kind === itsKind ? swap(view.get(kind, id)) : view.get(kind, id)),
    all: (kind) => (kind === itsKind ? view.all(kind).map(swap) : view.all(kind)),
    byName: (kind, name) => (kind === itsKind ? swap(view.byName(kind, name)) : view.byName(kind, name)),
    tasksOfService: (id) => view.tasksOfService(id),
    tasksOfNode: (id) => view.tasksOfNode(id),
    slotsOfService: (id) => view.slotsOfService(id),
    pinRecordsOfService: (name) => view.pinRecordsOfService(name),
  };
}

/** A view of the store once these tasks have stopped, so that they are no longer the writers of their volumes. */
function withoutTasks(view: Reader, gone: readonly Task[]): Reader {
  if (gone.length === 0) return view;
  const ids = new Set(gone.map(({ id }) => id));
  const remains = ({ id }: { readonly id: string }) => !ids.has(id);
  return {
    ...view,
    get: (kind, id) => (ids.has(id) ? undefined : view.get(kind, id)),
    all: (kind) => (kind === "task" ? view.all(kind).filter(remains) : view.all(kind)),
    tasksOfService: (id) => view.tasksOfService(id).filter(remains),
    tasksOfNode: (id) => view.tasksOfNode(id).filter(remains),
  };
}
