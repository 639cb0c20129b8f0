/**
 * Runs the copy passes of one volume transfer on its source. Each pass sends what has changed since the previous pass,
 * according to that pass's file list (`file-list.ts`). The state is only in memory, so after a daemon restart the next
 * pass compares every file.
 */
import { statfsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { conflict, messageOf } from "../../../base/errors.ts";
import type { PassRequest, PassStatus, TransferStep } from "../../../swarm/volumes/transfers.ts";
import { makePrivateDirectory, outgoingDir } from "./directories.ts";
import { withSpaceReserve } from "./space-reserve.ts";
import { copyable } from "./survey.ts";
import type { TransferHost } from "./types.ts";

/**
 * The statfs type of ext4, the only file system on which the file list is known to catch every change. On others, such
 * as tmpfs, a write through mmap may leave no trace, so the final pass compares checksums.
 */
const EXT4 = 0xef53;

export interface Pass {
  readonly number: number;
  /** Resolves when the pass has succeeded or failed. Never rejects. */
  readonly ended: Promise<void>;
  status(): PassStatus;
}

export class VolumeSender {
  readonly #host: TransferHost;
  /**
   * The path of each volume's latest file list. It is set only once that pass is complete and flushed on the target.
   */
  readonly #lists = new Map<string, string>();
  #current: (Pass & { readonly abort: AbortController }) | undefined;

  constructor(host: TransferHost) {
    this.#host = host;
  }

  /** Returns the pass with the request's number. If it is new, it starts once the previous one has been stopped. */
  pass(request: PassRequest): Pass {
    const { clock } = this.#host;
    const before = this.#current;
    if (before?.number === request.pass) return before;
    if (before && before.number > request.pass) throw conflict(`pass ${before.number} has already started`);
    const abort = new AbortController();
    const began = clock.steady();
    const meter = { sent: (): number => 0 };
    let result: PassStatus | undefined;
    const progress = () => ({ bytes: meter.sent(), elapsedMs: Math.round(clock.steady() - began) });
    const ended = this.stop()
      .then(() => this.#run(request, meter, abort.signal))
      .then(
        () => {
          result = { state: "done", ...progress() };
        },
        (error) => {
          result = { state: "failed", ...progress(), error: messageOf(error) };
        },
      );
    this.#current = { number: request.pass, abort, ended, status: () => result ?? { state: "running", ...progress() } };
    return this.#current;
  }

  /** Resolves when nothing reads the volumes any more. */
  async stop(): Promise<void> {
    this.#current?.abort.abort(new Error("the pass was cancelled"));
    await this.#current?.ended;
  }

  async #run(request: PassRequest, meter: { sent: () => number }, signal: AbortSignal): Promise<void> {
    const { id, isFinal, targetNodeId } = request;
    const { connect, dir, jobs } = this.#host;
    for (const [index, volume] of request.volumes.entries()) {
      const { path } = copyable(this.#host, volume);
      const previous = this.#lists.get(volume);
      const lists = { previous, next: join(outgoingDir(dir, id), `${index}.${previous?.endsWith("a") ? "b" : "a"}`) };
      const run = async (step: TransferStep, byChecksum: boolean) => {
        const connection = await connect({ id, volume, step }, targetNodeId, signal);
        const before = meter.sent();
        const sent = () => before + ("bytesWritten" in connection ? Number(connection.bytesWritten) || 0 : 0);
        meter.sent = sent;
        try {
          await jobs.send({ path, step, isFinal, byChecksum, lists }, connection, signal);
        } finally {
          const total = sent();
          meter.sent = () => total;
          connection.destroy();
        }
      };
      this.#lists.delete(volume);
      try {
        await withSpaceReserve(dir, () => {
          makePrivateDirectory(outgoingDir(dir, id));
          writeFileSync(lists.next, "", { mode: 0o600 });
        });
        await run("copy", isFinal && statfsSync(path).type !== EXT4);
        await run(isFinal ? "verify" : "flush", request.verify === "full");
      } catch (error) {
        throw new Error(`failed to copy volume ${volume}: ${messageOf(error)}`);
      }
      this.#lists.set(volume, lists.next);
    }
  }
}
