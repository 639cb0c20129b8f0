/** Follows the slots that are certainly in a service's batch. The leader's may have more. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { onTurn } from "../causes.ts";
import { hasExited, isWanted, type Observer } from "../observer.ts";
import { awaitsItsData, meetsConstraints } from "../specs.ts";
import { isCautious, isCertainlyOnTrial, rolloutBeganAt, wasCutOff, workedAt } from "../trials.ts";

/** Rules 2 and 4 are in force. */
export const isProtected = (swarm: Observer, service: Service): boolean =>
  isCautious(swarm, service) && isCertainlyOnTrial(swarm, service);

/** The task has worked since before the rollout, so that no reading of rule 3 calls its slot broken. */
export const hasKeptWorking = (swarm: Observer, task: Task, service: Service): boolean =>
  workedAt(swarm, task, Math.min(rolloutBeganAt(swarm, service), swarm.decidedSince)) &&
  workedAt(swarm, task, swarm.decidedSince);

export class BatchMembers {
  readonly #swarm: Observer;
  /** By service, the first new task in each slot. */
  readonly #joined = new Map<string, Task[]>();

  /** `onJoin` gets each working task that is replaced during a trial, before its slot is added. */
  constructor(swarm: Observer, onJoin?: (replaced: Task, service: Service) => void) {
    this.#swarm = swarm;
    swarm.onService((service, old) => {
      const isDeploy = old && old.specVersion?.index !== service.specVersion?.index;
      if (isDeploy && !(isProtected(swarm, old) && isCautious(swarm, service))) this.#joined.delete(service.id);
    });
    onTurn(swarm, (task, replaced, service) => {
      if (!isProtected(swarm, service) || !hasKeptWorking(swarm, replaced, service)) return;
      onJoin?.(replaced, service);
      this.#joined.set(service.id, [...(this.#joined.get(service.id) ?? []), task]);
    });
  }

  /** By slot, its tasks since it joined. Call this only while the service `isProtected`. */
  of(service: Service): Map<string, Task[]> {
    const swarm = this.#swarm;
    const members = new Map<string, Task[]>();
    for (const first of this.#joined.get(service.id) ?? []) {
      const { before, after } = swarm.neighboursOf(first);
      const tasks = [swarm.tasks.get(first.id) as Task, ...after];
      const last = tasks.at(-1) as Task;
      const joinedAt = swarm.timesOf(first).created;
      // A start-first successor that was cancelled has replaced nothing.
      if (!isWanted(last) && (!hasExited(last) || before.some(isWanted))) continue;
      // Scaling down cannot mark a successor that the history limit has deleted.
      if (before.some((task) => task.desiredState === TaskState.REMOVE && swarm.timesOf(task).givenUp > joinedAt))
        continue;
      // A constraint removes a global service's slot, as scaling down removes another's.
      const node = first.slot === 0n ? swarm.view.get("node", first.nodeId) : undefined;
      const specs = node ? swarm.services.since(service.id, joinedAt) : [];
      if (specs.some((stored) => !meetsConstraints(stored?.spec?.task, node))) continue;
      const isOutOfReach = (task: Task) =>
        task.desiredState === TaskState.REMOVE ||
        (task.nodeId !== "" && !swarm.isAvailable(task.nodeId, swarm.now - joinedAt)) ||
        awaitsItsData(swarm, task, service);
      if (tasks.some(isOutOfReach) || wasCutOff(swarm, last, joinedAt) || !swarm.view.get("task", last.id)) continue;
      if (!members.has(swarm.slotOf(first))) members.set(swarm.slotOf(first), tasks);
    }
    return members;
  }

  /** Whether the batch has no room for a further slot: it holds `parallelism` slots, plus tolerated failures. */
  isFull(service: Service, turns: number, failureRatio: number): boolean {
    const swarm = this.#swarm;
    const slots = Map.groupBy(swarm.historyOf(service.id), (task) => swarm.slotOf(task));
    const failed = [...slots.values()].filter((tasks) => tasks.some(hasExited));
    return this.of(service).size >= turns + Math.min(failed.length, Math.floor(failureRatio * slots.size));
  }
}
