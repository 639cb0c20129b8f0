/** What `skein deploy` and `skein rollback` do around their changes: wait for their turn, ask, and await the result. */
import { hostname, userInfo } from "node:os";
import { call, type EngineAddress } from "../../base/engine-client.ts";
import { conflict } from "../../base/errors.ts";
import { printableLine } from "../../base/quoting.ts";
import { DeployLock, type NewRelease } from "../../base/stacks/deploy-lock.ts";
import { deployChange } from "../../base/stacks/release-event.ts";
import { holderText } from "../../base/stacks/types.ts";
import { confirmChange } from "../confirm.ts";
import { writeStderr, writeStdout } from "../output.ts";
import { type CommandScratch, endingSignals } from "../scratch.ts";
import { type WaitFlags, waitForRelease } from "../wait.ts";

function localUser(): string {
  try {
    return process.env.SUDO_USER || userInfo().username;
  } catch {
    // A container's user may have no entry in /etc/passwd.
    return `uid ${process.getuid?.()}`;
  }
}

/** Throws under `--yes`, which has accepted only the plan that was shown. */
export function planAgain({ yes }: { readonly yes?: boolean }, action: string): void {
  const text = "the stack has changed since the plan was made";
  if (yes) throw conflict(`${text}, so nothing was changed; repeat the ${action}`);
  writeStdout(`\nPlanning again, because ${text}.\n\n`);
}

type Scratch = Pick<CommandScratch, "outlast"> & Disposable;

export class CommandLock extends DeployLock {
  readonly #target: EngineAddress;
  readonly #stack: string;
  readonly #onSignal: (signal: NodeJS.Signals) => void;

  /** A signal gives up the lock, and only then disposes of `scratch`, which may hold the connection to the engine. */
  constructor(target: EngineAddress, stack: string, action: "deploy" | "rollback", scratch?: Scratch) {
    super(target, stack, `${localUser()}@${hostname()}`, action);
    this.#target = target;
    this.#stack = stack;
    this.#onSignal = (signal) => {
      void this[Symbol.asyncDispose]().then(() => {
        scratch?.[Symbol.dispose]();
        process.kill(process.pid, signal);
      });
    };
    for (const signal of endingSignals) {
      process.on(signal, this.#onSignal);
      scratch?.outlast(signal);
    }
  }

  /** The release itself is in the history, so an event that cannot be stored does not fail the command. */
  async storeEvent(action: "deploy" | "deploy-failed" | "rollback", change: string): Promise<void> {
    const attributes = { name: this.#stack, by: `${localUser()}@${hostname()}`, from: "the command line", change };
    const body = { type: "stack", action, id: this.#stack, attributes };
    await call(this.#target, { method: "POST", path: "/skein/v1/events", body }).catch(() => {});
  }

  override async release(start: NewRelease, apply: () => Promise<void>): Promise<number> {
    const number = await super.release(start, apply).catch(async (error) => {
      await this.storeEvent("deploy-failed", deployChange(start.changed));
      throw error;
    });
    await this.storeEvent("deploy", deployChange(start.changed));
    return number;
  }

  awaitTurn(step: "take" | "probe" = "take"): Promise<void> {
    return this.lock((holder) => {
      const since = new Date(holder.since).toTimeString().slice(0, 8);
      writeStderr(`${printableLine(holderText(holder, this.#stack))} since ${since}; waiting for that to end\n`);
    }, step);
  }

  /** An unanswered question blocks no other client. */
  async confirm(question: string): Promise<void> {
    await this.unlock();
    await confirmChange(question);
    await this.awaitTurn();
  }

  /** Waits for the services and for `alongside`, stores the result, and sets the exit status. Returns whether it is ready. */
  async awaitRelease(
    flags: WaitFlags,
    services: readonly string[],
    alongside?: () => Promise<unknown>,
    verify?: () => Promise<boolean>,
  ) {
    await this.beginWaiting();
    const [{ result }] = await Promise.all([
      waitForRelease(this.#target, this.#stack, flags, services, this.signal, verify),
      alongside?.(),
    ]);
    await this.finish(result === "ready" ? "ready" : "failed");
    if (result !== "ready") process.exitCode = 1;
    return result === "ready";
  }

  override async [Symbol.asyncDispose](): Promise<void> {
    for (const signal of endingSignals) process.off(signal, this.#onSignal);
    await super[Symbol.asyncDispose]();
  }
}
