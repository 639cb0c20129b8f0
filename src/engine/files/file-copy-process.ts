/**
 * Runs file copies in the daemon or, if a network file system is involved, in a subprocess. On such a file system any
 * call may block for a long time. For example, closing a large file waits until all of it is sent. The daemon's event
 * loop must stay free to serve DNS and send heartbeats.
 */
import { type JobStreams, runInSubprocess, siblingProgram } from "../../base/process/subprocess-job.ts";
import { hasNetworkFsIn } from "../../kernel/mounts/network-fs.ts";
import { type RootfsOperation, runInRootfs } from "./rootfs-ops.ts";
import type { Json } from "../types.ts";
import { populateIfEmpty } from "./populate.ts";
import { HeldFile } from "../../runtime/paths/held-file.ts";

export type FilesJob =
  | RootfsOperation
  | {
      readonly kind: "fill";
      readonly volume: string;
      readonly from: string;
      readonly subpath: string;
      readonly isForeign: boolean;
    };
export type InRoot = (job: RootfsOperation, streams?: JobStreams) => Promise<Json>;

const program = siblingProgram(import.meta.url, "file-copy-child");

/** Returns a function that runs operations in `root`. Set `mayBeRemote` if it may contain a network file system. */
export function jobsIn(root: string, mayBeRemote: boolean): InRoot {
  return async (job, streams = {}) => {
    if (!mayBeRemote) return await runInRootfs(root, job, streams);
    using directory = HeldFile.trusted(root);
    return (await runInSubprocess(program, job, { ...streams, fd: directory.fd })) as Json;
  };
}

export async function populateVolume(volume: string, from: string, subpath: string, isForeign = false): Promise<void> {
  if (isForeign || hasNetworkFsIn(volume))
    await runInSubprocess(program, { kind: "fill", volume, from, subpath, isForeign } satisfies FilesJob);
  else await populateIfEmpty(volume, from, subpath);
}
