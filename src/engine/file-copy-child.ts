/** The process of `file-copy-process.ts`. */
import { HANDED, serveApart } from "../base/process/subprocess-job.ts";
import { doInRoot } from "./containers/files/rootfs-ops.ts";
import type { FilesJob } from "./file-copy-process.ts";
import { fillIfEmpty } from "./volumes/populate.ts";

serveApart((job: FilesJob) =>
  job.kind === "fill"
    ? fillIfEmpty(job.volume, job.from, job.subpath)
    : doInRoot(`/proc/self/fd/${HANDED}`, job, { input: process.stdin, output: process.stdout }),
);
