/** The process of `mount-process.ts`. */
import { HANDED, serveApart } from "../../base/process/subprocess-job.ts";
import { mountWith, replaceMounts, unmountAll } from "./mount.ts";
import type { MountJob } from "./mount-process.ts";

serveApart((job: MountJob) => {
  if ("places" in job) replaceMounts(job.source, HANDED, job.places);
  else if (job.wanted) mountWith(job.wanted.type, job.wanted.source, job.target, job.wanted.options);
  else unmountAll(job.target);
});
