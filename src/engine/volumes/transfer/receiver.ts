/**
 * Serves the incoming connections of one volume transfer on its target. They are handled one at a time, so only one
 * process writes to the staging directories.
 */
import type { Duplex } from "node:stream";
import { messageOf } from "../../../base/errors.ts";
import type { TransferStepRequest } from "../../../swarm/volumes/transfers.ts";
import { stagingPath } from "./directories.ts";
import type { TransferHost } from "./types.ts";

export class VolumeReceiver {
  readonly #host: TransferHost;
  #last: { readonly abort: AbortController; readonly failure: Promise<string | undefined> } | undefined;

  constructor(host: TransferHost) {
    this.#host = host;
  }

  /**
   * A `copy` step aborts the previous connection, which may be dead. `flush` and `verify` confirm the preceding copy,
   * so they wait for it to finish.
   */
  accept({ id, volume, step }: TransferStepRequest, connection: Duplex): void {
    const { dir, jobs, log } = this.#host;
    const before = this.#last;
    const abort = new AbortController();
    abort.signal.addEventListener("abort", () => before?.abort.abort(), { once: true });
    if (step === "copy") before?.abort.abort();
    const run = async () => {
      const failure = await before?.failure;
      // Repeat the copy's failure. The kernel reports a write error to only one syncfs call, so this step could miss
      // it.
      if (step !== "copy" && failure !== undefined) throw new Error(failure);
      await jobs.receive({ path: stagingPath(dir, id, volume), step }, connection, abort.signal);
      return undefined;
    };
    const failure = run().catch((error) => {
      const message = messageOf(error).replaceAll("\n", " ");
      if (!abort.signal.aborted) log.warn("failed to receive a volume", { transfer: id, volume, error: message });
      if (connection.writable) connection.resume().end(`${message}\n`);
      return message;
    });
    this.#last = { abort, failure };
  }

  /** Resolves when nothing writes to the staging directories any more. */
  async stop(): Promise<void> {
    this.#last?.abort.abort();
    await this.#last?.failure;
  }
}
