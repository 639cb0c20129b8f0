/** The process of `files-apart.ts`. */
import { HANDED, serveApart } from "../base/apart.ts";
import { doInRoot } from "./containers/root-jobs.ts";
import type { FilesJob } from "./files-apart.ts";
import { fillIfEmpty } from "./volumes/fill.ts";

serveApart((job: FilesJob) =>
  job.kind === "fill"
    ? fillIfEmpty(job.volume, job.from, job.subpath)
    : doInRoot(`/proc/self/fd/${HANDED}`, job, { input: process.stdin, output: process.stdout }),
);
