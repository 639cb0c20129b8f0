/** The routes of `skein compose stop`, `start` and `restart`. */
import { invalid, notFound } from "../../base/errors.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { type ServiceActivity, serviceActivity } from "../../swarm/status/service-activity.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { Query } from "../http/request.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findService, type SwarmApi, swarmRoute } from "./lookup.ts";

/** A week. Timers overflow after 24 days. */
const MAX_TIMEOUT_SECONDS = 604_800;

function timeoutOf(query: Query): number | undefined {
  const seconds = query.int("t");
  if (seconds === undefined || (seconds >= 0 && seconds <= MAX_TIMEOUT_SECONDS)) return seconds;
  throw invalid(`the timeout must be between 0 and ${MAX_TIMEOUT_SECONDS} seconds`);
}

function activityOf(control: ControlApi, id: string): ServiceActivity {
  const service = control.service(id);
  if (!service) throw notFound(`service ${id} not found`);
  const tasks = control.tasks().filter(({ serviceId }) => serviceId === id);
  return serviceActivity(service, tasks, control.nodes(), control.pins(nameOf(service)));
}

export function serviceStopRoutes(api: SwarmApi): ApiRoute[] {
  const after = async (ref: string, change: (control: ControlApi, id: string) => Promise<void>) => {
    const control = controlOf(api);
    const { id } = findService(control, ref);
    await change(control, id);
    return activityOf(control, id);
  };
  return [
    // Says whether a service is stopped, which of its tasks have not ended, and how far its start has come.
    swarmRoute("GET", "/skein/v1/services/:id/activity", async ({ params }) =>
      json((await after(params.id, async () => {})) satisfies ServiceActivity),
    ),

    // Stops a service until `start`, without changing its spec. Its tasks end afterwards. `t` replaces their stop grace
    // period, in seconds.
    swarmRoute("POST", "/skein/v1/services/:id/stop", async ({ params, query }) =>
      json(
        (await after(params.id, (control, id) => control.stopService(id, timeoutOf(query)))) satisfies ServiceActivity,
      ),
    ),

    // Starts a stopped service. Its finished replicas run again, and so does a job without a schedule.
    swarmRoute("POST", "/skein/v1/services/:id/start", async ({ params }) =>
      json((await after(params.id, (control, id) => control.startService(id))) satisfies ServiceActivity),
    ),

    // Replaces all of a service's tasks at once, and otherwise acts like `start`. `t` is as for `stop`.
    swarmRoute("POST", "/skein/v1/services/:id/restart", async ({ params, query }) =>
      json(
        (await after(params.id, (control, id) =>
          control.restartService(id, timeoutOf(query)),
        )) satisfies ServiceActivity,
      ),
    ),
  ];
}
