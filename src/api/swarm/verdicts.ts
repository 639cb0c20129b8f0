/** `/skein/v1/verdicts`: reports whether a deploy has succeeded. `skein wait` polls this route. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { notFound } from "../../base/errors.ts";
import { systemClock } from "../../base/time/clock.ts";
import { serviceStates } from "../../diagnostics/health/swarm-findings.ts";
import { volumeRecordsOf } from "../../diagnostics/rows/service-data.ts";
import type { VerdictList } from "../../diagnostics/rows/types.ts";
import { durationMs } from "../../swarm/manager/common/defaults.ts";
import { specVersionKey } from "../../swarm/manager/deciding/records/revision.ts";
import { updateConfigOf } from "../../swarm/manager/deciding/records/update-status.ts";
import { stackOf } from "../../swarm/specs/start-order.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { lastLinesOf } from "./last-lines.ts";
import { controlOf, findTask, type SwarmApi, swarmRoute } from "./lookup.ts";

/** The shortest accepted ID prefix, as `docker service ls` shows it. A mistyped name could match a shorter one. */
const SHORT_ID_LENGTH = 12;

/** Returns the verdicts of the named stack's services and of the named service. If both exist, both are included. */
export function listVerdicts(control: ControlApi, name: string, now: number): VerdictList {
  const isNamed = (service: Service) =>
    stackOf(service.spec) === name ||
    nameOf(service) === name ||
    (name.length >= SHORT_ID_LENGTH && service.id.startsWith(name));
  const services = name === "" ? [] : control.services().filter(isNamed);
  if (services.length === 0) throw notFound(`no stack or service is named ${name}`);
  services.sort((first, second) => (nameOf(first) < nameOf(second) ? -1 : 1));
  const states = serviceStates(control, volumeRecordsOf(control), now, services);
  return {
    services: states.map(({ id, name, verdict, stopped }, index) => {
      const service = services[index];
      const delayMs = durationMs(service && updateConfigOf(service)?.delay, 0);
      return { id, name, version: specVersionKey(service?.spec), delayMs, ...verdict, ...(stopped && { stopped }) };
    }),
  };
}

export function verdictRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Says whether the latest deploy of a stack's services, or of one service, has succeeded.
    swarmRoute("GET", "/skein/v1/verdicts/:name", ({ params }) =>
      json(listVerdicts(controlOf(api), params.name, systemClock.now()) satisfies VerdictList),
    ),
    // The last lines of a task's log, without its secrets and the passwords in its variables.
    swarmRoute("GET", "/skein/v1/tasks/:id/last-lines", async ({ params }) => {
      const control = controlOf(api);
      return json(await lastLinesOf(control, findTask(control, params.id)));
    }),
  ];
}
