/**
 * A program that this daemon keeps running beside it (containerd, etcd). It has a session of its own and outlives a crash of
 * ours: the next start adopts it. When it ends by itself it is started again, after pauses that grow.
 */
import { backoffDelay } from "../time/backoff.ts";
import { type Clock, sleep } from "../time/clock.ts";
import { messageOf, unavailable } from "../errors.ts";
import type { Logger } from "../log.ts";
import { terminate, isAlive, type ProcessRef, processRef, signal, spawnDetached } from "./process.ts";

const restartBackoff = { firstMs: 100, maxMs: 5_000 };
/** One that ran for so long is started again after the first pause. */
const SOUND_MS = 60_000;
/** An adopted process is nobody's child: its end is noticed by looking. */
const ADOPTED_POLL_MS = 1_000;

export interface ProcessSupervisorOptions {
  /** For the log. */
  readonly name: string;
  /** After so long SIGTERM is followed by SIGKILL. */
  readonly stopTimeoutMs: number;
  readonly clock: Clock;
  readonly log: Logger;
  /** One attempt to start it, by `launch`. When this throws, what was launched is ended. */
  readonly start: (signal: AbortSignal) => Promise<void> | void;
  /** Asked when it ended by itself: false when it is of no use to start it again. */
  readonly worthwhile?: () => boolean;
  /** It had ended and is back. */
  readonly restarted?: () => void;
}

/** What a launched process has come to. */
export interface Launched {
  readonly pid: number | undefined;
  /** Why it could not be started, or ended. */
  readonly failure: Error | undefined;
}

export class ProcessSupervisor {
  readonly #options: ProcessSupervisorOptions;
  #process: ProcessRef | undefined;
  #startedAt = 0;
  #restarts = 0;
  #attempting = false;
  #restarting: Promise<void> | undefined;
  #stopWatch: () => void = () => {};
  readonly #stopped = new AbortController();

  constructor(options: ProcessSupervisorOptions) {
    this.#options = options;
  }

  get pid(): number | undefined {
    return this.#process?.pid;
  }

  /** Goes on with a process that an earlier daemon started. */
  adopt(process: ProcessRef): void {
    const { name, clock, log } = this.#options;
    log.info(`${name} was running already and is used on`, { pid: process.pid });
    this.#process = process;
    this.#startedAt = clock.steady();
    this.#stopWatch = clock.every(ADOPTED_POLL_MS, () => {
      if (!isAlive(process)) this.#ended(process, "exit code unknown");
    });
  }

  /** Starts it. Throws what the attempt throws, with nothing left running. */
  async start(signal?: AbortSignal): Promise<void> {
    this.#attempting = true;
    try {
      const stopped = this.#stopped.signal;
      await this.#options.start(signal ? AbortSignal.any([signal, stopped]) : stopped);
      if (!isAlive(this.#process)) throw unavailable(`${this.#options.name} ended as soon as it was started`);
    } catch (error) {
      await this.#end();
      throw error;
    } finally {
      this.#attempting = false;
    }
  }

  /** For `start` of the options: begins the process. `remember` writes down what finds it again after a crash of ours. */
  launch(
    command: readonly string[],
    options: { logFile: string; cwd?: string; env?: NodeJS.ProcessEnv },
    remember: (process: ProcessRef) => void,
  ): Launched {
    const { logFile, cwd, env } = options;
    const child = spawnDetached(command, logFile, { cwd, env });
    const launched: { pid: number | undefined; failure: Error | undefined } = { pid: child.pid, failure: undefined };
    child.on("error", (error) => {
      launched.failure = error;
    });
    if (child.pid === undefined) return launched;
    const process = processRef(child.pid) ?? { pid: child.pid, startTime: "" };
    child.on("exit", (code, killedBy) => {
      const how = killedBy ?? `exit code ${code}`;
      launched.failure = new Error(`${this.#options.name} ended: ${how}`);
      this.#ended(process, how);
    });
    try {
      remember(process);
    } catch (error) {
      // One that could not be found again after a crash would be in its successor's way.
      signal(process, "SIGKILL");
      throw error;
    }
    this.#process = process;
    this.#startedAt = this.#options.clock.steady();
    return launched;
  }

  /** Ends it and starts it again, with whatever `start` of the options gives it by now. */
  restart(): Promise<void> {
    this.#restarting ??= this.#end()
      .then(() => this.#startAgain(0))
      .finally(() => {
        this.#restarting = undefined;
      });
    return this.#restarting;
  }

  /** Ends it for good; resolves when it is gone. */
  async stop(): Promise<void> {
    this.#stopped.abort();
    await this.#restarting;
    await this.#end();
  }

  async #end(): Promise<void> {
    const process = this.#process;
    this.#process = undefined;
    this.#stopWatch();
    if (process) await terminateThenKill(process, this.#options.stopTimeoutMs, this.#options.clock);
  }

  #ended(process: ProcessRef, how: string): void {
    // Ended by us, or an attempt to start it sees for itself.
    if (process !== this.#process || this.#attempting) return;
    this.#process = undefined;
    this.#stopWatch();
    const { name, clock, log, worthwhile } = this.#options;
    if (worthwhile?.() === false) return;
    log.error(`${name} ended by itself and is started again`, { pid: process.pid, how });
    if (clock.steady() - this.#startedAt > SOUND_MS) this.#restarts = 0;
    this.#restarting ??= this.#startAgain(this.#nextPause()).finally(() => {
      this.#restarting = undefined;
    });
  }

  #nextPause(): number {
    return backoffDelay(restartBackoff, this.#restarts++, this.#options.clock.random);
  }

  /** Tries until it is there or not wanted. */
  async #startAgain(afterMs: number): Promise<void> {
    const { name, clock, log, restarted } = this.#options;
    const { signal } = this.#stopped;
    for (let wait = afterMs; !signal.aborted; wait = this.#nextPause()) {
      await sleep(clock, wait, signal).catch(() => {});
      if (signal.aborted) return;
      try {
        await this.start();
      } catch (error) {
        if (!signal.aborted) log.error(`${name} could not be started again, trying on`, { error: messageOf(error) });
        continue;
      }
      restarted?.();
      return;
    }
  }
}

/** Ends a process, by force when it does not go by itself. */
export async function terminateThenKill(process: ProcessRef, timeoutMs: number, clock: Clock): Promise<void> {
  if (await terminate(process, "SIGTERM", timeoutMs, clock)) return;
  while (!(await terminate(process, "SIGKILL", 1_000, clock)));
}
