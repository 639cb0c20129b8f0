/**
 * The orchestrator reconciles services with their tasks. Commits mark services as dirty; a tick plans each one and
 * writes the actions. Restarts, scaling, updates and delayed starts of a service are planned together, from one
 * snapshot.
 */

import type { Node, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { minOf } from "../../../../base/collections/list.ts";
import { messageOf } from "../../../../base/errors.ts";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { ObjectStore, StoreChange } from "../../../store/store.ts";
import { isAccessTask } from "../../../volumes/access.ts";
import { rollbackRefusal } from "../validation/rollback-refusal.ts";
import { slotVolumes, storeWithPins } from "../volumes/index.ts";
import { stays } from "../records/pinned.ts";
import type { HasReported } from "../../common/report-times.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import type { Forecaster } from "../scheduler/forecast.ts";
import { isGlobal, isInvalid, isLost, isOver, isRefused, stateOf } from "../../common/tasks.ts";
import { Actions } from "../plan/actions.ts";
import { Burst } from "./burst.ts";
import type { FetchInputs } from "../plan/fetching/fetch-first.ts";
import { type CheckStart, type FetchImage, ImageFetches } from "./image-fetches.ts";
import { inputsFrom, type OrchestratorInputs } from "../plan/inputs.ts";
import { isPrerequisite, Prerequisites } from "../plan/updates/prerequisites.ts";
import { planService, type ServicePlan } from "../plan/service.ts";
import { stop } from "../plan/slots/steps.ts";
import { removalStops } from "../plan/slots/stops.ts";
import { hasOutdatedPolicy } from "../plan/tasks/task.ts";
import { isUpdatePaused, isUpdateUnderWay } from "../records/update-status.ts";
import { slotEnded } from "../records/slot.ts";

const DEBOUNCE_MS = 1;

/** What the next plan of a service, and the changes that trigger it, need of the last one. */
interface LastPlan extends Omit<ServicePlan, "actions"> {
  readonly specVersion: bigint | undefined;
  /** The values that `OrchestratorInputs.since` has returned. */
  readonly since: ReadonlyMap<string, number>;
}

export class Orchestrator {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  readonly #plans = new Map<string, LastPlan>();
  readonly #forecaster: Forecaster;
  readonly #hasReported: HasReported;
  readonly #fetches: ImageFetches | undefined;
  readonly #prerequisites: Prerequisites;
  readonly #dirty = new Set<string>();
  readonly #burst = new Burst();
  /** When each service must be planned again. */
  readonly #wakeAt = new Map<string, number>();
  /**
   * The writes of large plans that did not fit into one transaction. They are discarded when the service becomes dirty.
   */
  readonly #remainders = new Map<string, { readonly service: Service | undefined; readonly actions: Actions }>();

  constructor(
    store: ObjectStore,
    clock: Clock,
    log: Logger,
    forecaster: Forecaster,
    fetchImage?: FetchImage,
    checkStart: CheckStart = async () => [],
    hasReported: HasReported = () => true,
  ) {
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
    this.#forecaster = forecaster;
    this.#hasReported = hasReported;
    this.#fetches =
      fetchImage &&
      new ImageFetches(fetchImage, checkStart, clock, log, ({ nodeId, task }, result) => {
        if (result.is === "missing") forecaster.countFailure(task, nodeId, clock.steady());
        this.#dirty.add(task.serviceId);
        this.#loop.mark();
      });
    this.#prerequisites = new Prerequisites(clock.steady());
    this.#loop = new ReconcileLoop({
      name: "orchestrator",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () => this.#tick(),
    });
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
    for (const { id } of store.view.all("service")) this.#dirty.add(id);
    for (const { serviceId } of [...store.view.all("task"), ...store.view.all("slot")])
      if (serviceId) this.#dirty.add(serviceId);
    this.#loop.mark();
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
    this.#fetches?.close();
  }

  #onCommit(changes: StoreChange[]): void {
    let affectsGlobal = false;
    let affectsPins = false;
    for (const change of changes) {
      for (const id of this.#prerequisites.onChange(change, this.#clock.steady())) this.#dirty.add(id);
      if (change.kind === "service") {
        const { action, object, old } = change;
        this.#dirty.add(object.id);
        if (action !== "update" || old?.specVersion?.index !== object.specVersion?.index)
          this.#burst.record(object.id, this.#clock.steady());
      } else if (change.kind === "pin") affectsPins = true;
      else if (change.kind === "task") {
        if (change.object.serviceId && this.#taskMatters(change)) this.#dirty.add(change.object.serviceId);
      } else if (
        change.kind === "node" &&
        nodeMatters(change.old, change.action === "remove" ? undefined : change.object)
      ) {
        for (const task of this.#store.view.tasksOfNode(change.object.id)) {
          if (task.serviceId) this.#dirty.add(task.serviceId);
        }
        // A node that fetches a service's image may have none of its tasks yet.
        for (const [id, { fetching }] of this.#plans) {
          if (fetching?.requests.some(({ nodeId }) => nodeId === change.object.id)) this.#dirty.add(id);
        }
        affectsGlobal = true;
      }
    }
    if (affectsGlobal)
      for (const service of this.#store.view.all("service")) if (isGlobal(service)) this.#dirty.add(service.id);
    if (affectsPins || affectsGlobal) this.#markPinnedUpdates();
    if (this.#dirty.size > 0) this.#loop.mark();
  }

  /**
   * Replans the updates of pinned services. They depend on the labels of the data's node, even if no task runs there.
   */
  #markPinnedUpdates(): void {
    for (const service of this.#store.view.all("service")) {
      if ((isUpdateUnderWay(service) || isUpdatePaused(service)) && stays(service)) this.#dirty.add(service.id);
    }
  }

  /**
   * Whether a task change requires a new plan. Progress towards RUNNING does only during an update or a move; otherwise
   * a large service would be replanned for every status report.
   */
  #taskMatters({ action, object, old }: Extract<StoreChange, { kind: "task" }>): boolean {
    const service = this.#store.view.get("service", object.serviceId);
    if (!service) return object.desiredState < TaskState.REMOVE;
    if (action === "remove") return true;
    if (!old) return object.desiredState === TaskState.READY || hasOutdatedPolicy(object, service);
    if (old.desiredState !== object.desiredState || old.move !== object.move) return true;
    if (old.nodeId !== object.nodeId && isInvalid(this.#store.view.get("node", object.nodeId))) return true;
    const { followsProgress, awaitsRunningTask } = this.#plans.get(service.id) ?? {};
    if (followsProgress && isRefused(old) !== isRefused(object)) return true;
    if (stateOf(old) === stateOf(object)) return old.status?.ending !== object.status?.ending;
    if (isOver(object) || followsProgress) return true;
    // The timeout of a live backup begins when its task starts.
    if (isAccessTask(object)) return true;
    return stateOf(object) === TaskState.RUNNING && awaitsRunningTask === true;
  }

  async #tick(): Promise<void> {
    const now = this.#clock.steady();
    for (const [id, at] of this.#wakeAt) {
      if (at > now) continue;
      this.#wakeAt.delete(id);
      this.#dirty.add(id);
    }
    for (const id of this.#burst.release(now)) this.#dirty.add(id);
    for (const id of this.#dirty) this.#remainders.delete(id);
    const ids = [...new Set([...this.#dirty, ...this.#remainders.keys()])].filter((id) => !this.#burst.holds(id));
    this.#dirty.clear();
    const results = await Promise.allSettled(ids.map((id) => this.#service(id, now)));
    for (const [at, result] of results.entries()) {
      const id = ids[at];
      if (result.status === "fulfilled" || id === undefined) continue;
      this.#log.warn("failed to reconcile a service; retrying", {
        service: id,
        error: messageOf(result.reason),
      });
      this.#remainders.delete(id);
      this.#wakeAt.set(id, now + 500);
    }
    if (this.#remainders.size > 0) this.#loop.mark();
    const next = Math.min(minOf(this.#wakeAt.values()), this.#burst.endsAt);
    if (next !== Number.POSITIVE_INFINITY) this.#loop.markIn(next - this.#clock.steady());
  }

  async #service(id: string, now: number): Promise<void> {
    const service = this.#store.view.get("service", id);
    const rest = this.#remainders.get(id);
    this.#remainders.delete(id);
    const actions =
      rest && rest.service === service ? rest.actions : service ? this.#plan(service, now) : this.#planRemoval(id);
    const fetching = this.#plans.get(id)?.fetching;
    if (!fetching) this.#forecaster.forget(id);
    if (!actions.isEmpty) await this.#write(id, actions);
    // Send the requests after the write, because a node may get an image from other nodes only for a stored update.
    this.#fetches?.set(id, fetching?.requests ?? []);
  }

  async #write(id: string, actions: Actions): Promise<void> {
    const left = await this.#store.update((tx) => actions.apply(tx, storeWithPins));
    if (!left.isEmpty) this.#remainders.set(id, { service: this.#store.view.get("service", id), actions: left });
  }

  #planRemoval(id: string): Actions {
    this.#plans.delete(id);
    this.#wakeAt.delete(id);
    const actions = new Actions(undefined, id);
    for (const { key } of this.#store.view.slotsOfService(id)) actions.changeRecord(key, slotEnded);
    const wall = this.#clock.now();
    for (const decided of removalStops(this.#store.view.tasksOfService(id))) actions.add(stop(decided), wall);
    return actions;
  }

  #fetchInputs(service: Service, now: number): FetchInputs | undefined {
    const fetches = this.#fetches;
    const last = this.#plans.get(service.id);
    if (!fetches) return undefined;
    return {
      previous: last?.specVersion === service.specVersion?.index ? last?.fetching : undefined,
      forecast: (rounds) => this.#forecaster.predict(service, rounds, this.#store.view, now),
      refusals: (turns, leaving) => this.#forecaster.refusals(service, turns, leaving, this.#store.view, now),
      resultOf: (request) => fetches.resultOf(request),
    };
  }

  #plan(service: Service, now: number): Actions {
    const { id } = service;
    const { view } = this.#store;
    const wall = this.#clock.now();
    const since = new Map<string, number>();
    let prerequisites: { readonly waitingFor: string | undefined } | undefined;
    this.#wakeAt.delete(id);
    const world: OrchestratorInputs = {
      ...inputsFrom(service, slotVolumes(service, view), view, wall),
      waitingFor: () => {
        prerequisites ??= { waitingFor: this.#prerequisites.waitingFor(world) };
        return prerequisites.waitingFor;
      },
      isPrerequisite: () => isPrerequisite(service, view),
      rollbackObstacle: () => rollbackRefusal(service, view),
      hasReported: this.#hasReported,
      now,
      since: (what, stamp) => {
        const at = this.#plans.get(id)?.since.get(what) ?? now - Math.max(0, wall - stamp);
        since.set(what, at);
        return at;
      },
      wake: (at) => this.#wakeAt.set(id, Math.min(at, this.#wakeAt.get(id) ?? at)),
    };
    const { actions, ...plan } = planService(world, this.#fetchInputs(service, now));
    this.#plans.set(id, { ...plan, specVersion: service.specVersion?.index, since });
    return actions;
  }
}

/** Whether a node change may move tasks. Reconnecting to a new leader does not. */
function nodeMatters(old: Node | undefined, node: Node | undefined): boolean {
  return isLost(old) !== isLost(node) || old?.spec !== node?.spec || old?.description !== node?.description;
}
