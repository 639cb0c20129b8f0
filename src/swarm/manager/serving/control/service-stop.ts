/**
 * Stops, starts and restarts a service without changing its spec, so its version and rollback target stay as they are.
 * While `Service.stopped` is set, the orchestrator replaces each task that has a node, and the scheduler assigns none.
 * The pending replacements keep their slots' versions, pins and places among twins.
 */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid, notFound } from "../../../../base/errors.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { isOneOff } from "../../../specs/one-off.ts";
import { nameOf } from "../../../status/names.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import type { ControlApi } from "../../../types.ts";
import { accessOf } from "../../../volumes/access.ts";
import { currentRun, jobFactsOf } from "../../deciding/jobs/outcome.ts";
import { hasNoReplicas, isRunActive, scheduleOf } from "../../deciding/jobs/record.ts";
import { runJob } from "../../deciding/jobs/transitions.ts";
import { evict, storedInputs } from "../../deciding/volumes/index.ts";
import { STOPPED_ON_REQUEST } from "../../deciding/plan/slots/stops.ts";
import { isDesiredRunning, isJob, isOnNode } from "../../common/tasks.ts";
import { setStopTimeout, startFinishedSlots } from "../../deciding/plan/requests.ts";

function stoppableService(view: Reader, id: string): Service {
  const service = view.get("service", id);
  if (!service) throw notFound(`service ${id} not found`);
  const name = nameOf(service);
  if (isOneOff(service.spec?.annotations)) throw invalid(`${name} is a one-off; end it with docker service rm ${name}`);
  if (accessOf(service.spec?.annotations) !== "none")
    throw invalid(`${name} is a backup or restore job; use skein job run or skein job stop`);
  return service;
}

/** Ends the stop, and runs again what has ended, as `docker compose start` does. A scheduled job waits for its tick. */
function startService(tx: Transaction, id: string, wall: number): void {
  const service = stoppableService(tx, id);
  if (service.stopped) tx.update("service", { ...service, stopped: false });
  if (isJob(service)) {
    const isIdle = !isRunActive(currentRun(service, jobFactsOf(service, tx)));
    if (isIdle && !scheduleOf(service.spec) && !hasNoReplicas(service.spec)) runJob(tx, id, wall);
    return;
  }
  startFinishedSlots(tx, storedInputs(service, tx, wall));
}

export function serviceStopApi(
  store: ObjectStore,
  clock: Clock,
): Pick<ControlApi, "stopService" | "startService" | "restartService"> {
  const assignedTasks = (id: string) => store.view.tasksOfService(id).filter(isOnNode);
  const setTimeouts = async (id: string, stopTimeoutSeconds: number | undefined) => {
    if (stopTimeoutSeconds === undefined) return;
    await store.batch(assignedTasks(id), (tx, task) => setStopTimeout(tx, task.id, stopTimeoutSeconds));
  };
  return {
    async stopService(id, timeoutSeconds) {
      stoppableService(store.view, id);
      await setTimeouts(id, timeoutSeconds);
      await store.updateForUser((tx) => tx.update("service", { ...stoppableService(tx, id), stopped: true }));
    },
    startService: (id) => store.updateForUser((tx) => startService(tx, id, clock.now())),
    async restartService(id, timeoutSeconds) {
      const { spec } = stoppableService(store.view, id);
      if (!scheduleOf(spec)) {
        await setTimeouts(id, timeoutSeconds);
        await store.batch(assignedTasks(id), (tx, { id: taskId }) => {
          const task = tx.get("task", taskId);
          if (task && isOnNode(task) && isDesiredRunning(task))
            evict(tx, task, "request", clock.now(), STOPPED_ON_REQUEST);
        });
      }
      await store.updateForUser((tx) => startService(tx, id, clock.now()));
    },
  };
}
