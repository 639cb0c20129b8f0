/**
 * Copies of files, here or in a process of their own. Where a file server is mounted each step may take long: to close a large file
 * waits until all of it has been sent. The daemon's thread also answers names and sends heartbeats.
 */
import { closeSync, openSync } from "node:fs";
import { type JobStreams, programBeside, runApart } from "../base/process/subprocess-job.ts";
import { hasFileServersIn } from "../kernel/mounts/network-fs.ts";
import { doInRoot, type RootJob } from "./containers/files/rootfs-ops.ts";
import type { Json } from "./types.ts";
import { fillIfEmpty } from "./volumes/populate.ts";

export type FilesJob =
  | RootJob
  | { readonly kind: "fill"; readonly volume: string; readonly from: string; readonly subpath: string };
export type InRoot = (job: RootJob, streams?: JobStreams) => Promise<Json>;

const program = programBeside(import.meta.url, "file-copy-child");

/** `isServed`: a file server may be mounted somewhere in that root. */
export function jobsIn(root: string, isServed: boolean): InRoot {
  return async (job, streams = {}) => {
    if (!isServed) return await doInRoot(root, job, streams);
    using held = new DisposableStack();
    const fd = held.adopt(openSync(root, "r"), closeSync);
    return (await runApart(program, job, { ...streams, fd })) as Json;
  };
}

export async function fillVolume(volume: string, from: string, subpath: string): Promise<void> {
  if (hasFileServersIn(volume)) await runApart(program, { kind: "fill", volume, from, subpath } satisfies FilesJob);
  else await fillIfEmpty(volume, from, subpath);
}
