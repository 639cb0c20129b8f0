/**
 * Runs the file operations of a volume transfer: measuring, flushing, sending and receiving. They run in a sandboxed
 * subprocess (`transfer-child.ts`), so the daemon neither blocks nor holds lists of files in memory.
 */
import type { Duplex } from "node:stream";
import { unavailable } from "../../../base/errors.ts";
import { runInSubprocess, siblingProgram } from "../../../base/process/subprocess-job.ts";
import { asInit } from "../../../kernel/process/sandbox.ts";
import type { TransferStep } from "../../../swarm/volumes/transfers.ts";
import type { TreeSize } from "./file-list.ts";
import { findRsync } from "./rsync.ts";

export interface SendJob {
  readonly path: string;
  readonly step: TransferStep;
  /** Set for the last pass, during which nothing writes to the volume. */
  readonly isFinal: boolean;
  readonly byChecksum: boolean;
  /** The paths of two file listings. The last complete pass, if any, wrote `previous`, and this pass writes `next`. */
  readonly lists: { readonly previous: string | undefined; readonly next: string };
}

export interface ReceiveJob {
  readonly path: string;
  readonly step: TransferStep;
}

export type TransferJob =
  | { readonly kind: "measure" | "flush"; readonly path: string }
  | ({ readonly kind: "send"; readonly rsync: string } & SendJob)
  | ({ readonly kind: "receive"; readonly rsync: string } & ReceiveJob);

/** Each method's promise settles only after all of the job's processes have exited. */
export interface TransferJobs {
  measure(path: string): Promise<TreeSize>;
  /** Syncs the file system that holds `path`. */
  flush(path: string): Promise<void>;
  send(job: SendJob, connection: Duplex, signal: AbortSignal): Promise<void>;
  receive(job: ReceiveJob, connection: Duplex, signal: AbortSignal): Promise<void>;
}

const program = siblingProgram(import.meta.url, "transfer-child");

const run = (job: TransferJob, connection?: Duplex, signal?: AbortSignal) =>
  runInSubprocess(program, job, { connection, signal, launch: asInit });

async function requireRsync(): Promise<string> {
  const rsync = await findRsync();
  if (rsync === undefined) throw unavailable("this node needs rsync 3.2 or later, with ACLs and extended attributes");
  return rsync;
}

export const sandboxedJobs: TransferJobs = {
  measure: async (path) => (await run({ kind: "measure", path })) as TreeSize,
  async flush(path) {
    await run({ kind: "flush", path });
  },
  async send(job, connection, signal) {
    await run({ ...job, kind: "send", rsync: await requireRsync() }, connection, signal);
  },
  async receive(job, connection, signal) {
    await run({ ...job, kind: "receive", rsync: await requireRsync() }, connection, signal);
  },
};
