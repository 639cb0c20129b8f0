/**
 * Delays a new stack's tasks until its groups, and the room that its pinned slots need, are known. The stock client
 * creates a file's services one by one, in any order, and does not say which they are.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { Clock } from "../../../../../base/time/clock.ts";
import { stackOf } from "../../../../specs/start-order.ts";
import type { Reader } from "../../../../store/memory.ts";
import { allPins } from "../../records/volume.ts";
import { groupVolumes } from "../pins/groups.ts";
import { canBePinned, isPinTurnedOff, plainVolumes } from "../../records/pinned.ts";
import { needsRoom } from "./kept-room.ts";

const QUIET_MS = 3_000;

function mayJoinGroup(task: Task, service: Service, view: Reader): boolean {
  if (!canBePinned(service) || isPinTurnedOff(service) || view.all("node").length === 1) return false;
  // A reader is not pinned until its writer exists.
  return groupVolumes(task, service).length + plainVolumes(task, service).length > 0;
}

/** A stack that is deployed again may create its pinned services last. */
const mayTakeRoom = (task: Task, service: Service, view: Reader): boolean =>
  needsRoom(task) &&
  allPins(view).some(
    ({ serviceName, predatesService }) =>
      serviceName.startsWith(`${stackOf(service.spec)}_`) && (predatesService || !view.byName("service", serviceName)),
  );

export class NewStacks {
  readonly #clock: Clock;
  readonly #retry: (taskId: string) => void;
  /** The stacks in which a service was just created, each with its timer and the tasks that wait for it. */
  readonly #growing = new Map<string, { cancel: () => void; taskIds: Set<string> }>();

  constructor(clock: Clock, retry: (taskId: string) => void) {
    this.#clock = clock;
    this.#retry = retry;
  }

  onCreated(service: Service): void {
    const stack = stackOf(service.spec);
    if (stack === "") return;
    const { cancel, taskIds = new Set<string>() } = this.#growing.get(stack) ?? {};
    cancel?.();
    const end = () => {
      this.#growing.delete(stack);
      for (const id of taskIds) this.#retry(id);
    };
    this.#growing.set(stack, { cancel: this.#clock.after(QUIET_MS, end), taskIds });
  }

  /** Whether a task that no pin places must wait. If so, it is retried afterwards. */
  delays(task: Task, service: Service, view: Reader): boolean {
    const growing = this.#growing.get(stackOf(service.spec));
    if (!growing || task.predecessor || !(mayJoinGroup(task, service, view) || mayTakeRoom(task, service, view)))
      return false;
    growing.taskIds.add(task.id);
    return true;
  }

  close(): void {
    for (const { cancel } of this.#growing.values()) cancel();
  }
}
