/** `skein compose stop`, `start` and `restart`. */
import { isDeepStrictEqual } from "node:util";
import { fullName } from "../scenario/workload.ts";
import { allOf, type Invariant, isPlaced, isWanted, neverOverdue, taskName } from "./observer.ts";

const getsNoNode: Invariant = (swarm, fail) =>
  swarm.onAssignment((task) => {
    if (swarm.serviceOf(task)?.stopped) fail(`${taskName(task)} is assigned, but its service is stopped`);
  });

const keepsNoTask = neverOverdue(
  (_, task, { stopped }) => stopped && isWanted(task) && isPlaced(task) && `${taskName(task)} is not shut down`,
);

/** A script copies the data as soon as the command has returned. */
const isReportedTruly: Invariant = (swarm, fail) =>
  swarm.operator.confirmedStops.on((id) => {
    const left = swarm.running.map((container) => swarm.taskOf(container)).find(({ serviceId }) => serviceId === id);
    // The managers do not know the tasks of a removed node, nor those that a restore has forgotten.
    if (left && swarm.view.get("task", left.id) && !swarm.predatesRestore(left))
      fail(`${taskName(left)} runs, although the stop is reported as complete`);
  });

const changesNothingElse: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    if (!old || old.stopped === service.stopped) return;
    const name = service.spec?.annotations?.name;
    const request = swarm.operator.history.findLast(
      (one) => "service" in one && fullName(one.service) === name && ["stop", "start", "restart"].includes(one.do),
    );
    if (swarm.isCalm() && (request?.do === "stop") !== service.stopped) fail(`${name} is stopped or started unasked`);
    const versions = ({ spec, specVersion, previousSpec }: typeof service) => [spec, specVersion, previousSpec];
    if (swarm.isPrompt() && !isDeepStrictEqual(versions(old), versions(service)))
      fail(`a stop or start changes ${name}`);
  });

export const aStoppedServiceRunsNothing = allOf(getsNoNode, keepsNoTask, isReportedTruly, changesNothingElse);
