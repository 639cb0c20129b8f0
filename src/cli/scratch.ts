/** A private temporary directory that is removed however the command ends. */
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

export const endingSignals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

export class CommandScratch implements Disposable {
  readonly path: string;
  /** What uses the directory. It is disposed first. */
  readonly resources = new DisposableStack();
  readonly #onExit = () => this[Symbol.dispose]();
  readonly #onSignal = (signal: NodeJS.Signals) => {
    this[Symbol.dispose]();
    process.kill(process.pid, signal);
  };

  constructor(prefix: string) {
    this.path = mkdtempSync(join(tmpdir(), prefix));
    // `using` covers neither an error in the owner's constructor nor an uncaught one.
    process.on("exit", this.#onExit);
    for (const signal of endingSignals) process.on(signal, this.#onSignal);
  }

  /** Leaves a signal to the caller's own handler. */
  outlast(signal: NodeJS.Signals): void {
    process.off(signal, this.#onSignal);
  }

  [Symbol.dispose](): void {
    process.off("exit", this.#onExit);
    for (const signal of endingSignals) this.outlast(signal);
    this.resources.dispose();
    // rmSync gives up silently if an entry disappears meanwhile, as the socket of an exiting ssh does.
    while (existsSync(this.path)) rmSync(this.path, { recursive: true, force: true });
  }
}
