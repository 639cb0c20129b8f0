/** The process of `mount-apart.ts`. */
import { HANDED, serveApart } from "../base/apart.ts";
import { mountWith, replaceMounts, unmountAll } from "./mount.ts";
import type { MountJob } from "./mount-apart.ts";

serveApart((job: MountJob) => {
  if ("places" in job) replaceMounts(job.source, HANDED, job.places);
  else if (job.wanted) mountWith(job.wanted.type, job.wanted.source, job.target, job.wanted.options);
  else unmountAll(job.target);
});
