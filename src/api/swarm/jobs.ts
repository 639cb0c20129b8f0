/** `/skein/v1/jobs`: lists jobs, and starts, follows and stops their runs. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid, notFound } from "../../base/errors.ts";
import { iterationOf } from "../../swarm/manager/deciding/jobs/record.ts";
import { listJobs, runProgress } from "../../swarm/manager/deciding/jobs/status.ts";
import type { JobList, JobProgress } from "../../swarm/manager/deciding/jobs/types.ts";
import { isJob } from "../../swarm/manager/common/tasks.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findService, type SwarmApi, swarmRoute } from "./lookup.ts";

function progressOf(control: ControlApi, service: Service, iteration = iterationOf(service)): JobProgress {
  const progress = isJob(service) && runProgress(control, service, iteration);
  if (!progress) throw notFound(`run ${iteration} of ${nameOf(service)} not found; a job's last two runs are kept`);
  return progress;
}

export function jobRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Lists the jobs with their schedules and latest runs.
    swarmRoute("GET", "/skein/v1/jobs", () => json({ jobs: listJobs(controlOf(api)) } satisfies JobList)),

    // Starts a run of a job, unless one is active.
    swarmRoute("POST", "/skein/v1/jobs/:id/run", async ({ params }) => {
      const control = controlOf(api);
      return json(progressOf(control, await control.runJob(findService(control, params.id).id)));
    }),

    // Ends a job's active run.
    swarmRoute("POST", "/skein/v1/jobs/:id/stop", async ({ params }) => {
      const control = controlOf(api);
      return json(progressOf(control, await control.stopJob(findService(control, params.id).id)));
    }),

    // Returns the progress or the result of one of a job's last two runs.
    swarmRoute("GET", "/skein/v1/jobs/:id/runs/:number", ({ params }) => {
      const control = controlOf(api);
      if (!/^\d{1,15}$/.test(params.number)) throw invalid(`invalid run number '${params.number}'`);
      return json(progressOf(control, findService(control, params.id), BigInt(params.number)));
    }),
  ];
}
