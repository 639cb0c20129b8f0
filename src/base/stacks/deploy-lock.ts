/** A client's side of a stack's deploy lock, and of the release that it records under that lock. */
import { randomUUID } from "node:crypto";
import { type EngineAddress, EngineRefusal } from "../engine-client.ts";
import { conflict } from "../errors.ts";
import { int, list, str, struct } from "../go-json.ts";
import { type Clock, sleep, systemClock } from "../time/clock.ts";
import { pollUntil, retryOnError } from "../time/repeat.ts";
import { callStack } from "./running.ts";
import type { LockHolder, LockRequest, LockState, RollbackChoice } from "./types.ts";

const POLL_MS = 2_000;
/** A lock that cannot be given up expires. */
const UNLOCK_TIMEOUT_MS = 5_000;
/** Enough to outlast an election. */
const MAX_ATTEMPTS = 10;

const begunRelease = struct({ number: int, awaited: list(str) });
const isTransient = (error: unknown): boolean => !(error instanceof EngineRefusal) || error.status >= 500;

export interface NewRelease {
  readonly commit: string;
  readonly changed: readonly string[];
  /** The services whose verdicts decide the result. */
  readonly awaited: readonly string[];
  /** The services that the deploy stops, and the jobs during which they must not run. */
  readonly stopped: readonly { readonly name: string; readonly jobs: readonly string[] }[];
}

export class DeployLock implements AsyncDisposable {
  readonly #target: EngineAddress;
  readonly #stack: string;
  readonly #clock: Clock;
  #request: Omit<LockRequest, "step">;
  /** Set while the lock is held. It ends the renewals. */
  #holding: AbortController | undefined;
  #unlocking: Promise<unknown> | undefined;
  readonly #lost = new AbortController();
  /** Aborts when another client has taken over, or the lock is disposed. */
  readonly signal = this.#lost.signal;
  #release: number | undefined;

  constructor(target: EngineAddress, stack: string, user: string, action: "deploy" | "rollback", clock = systemClock) {
    this.#target = target;
    this.#stack = stack;
    this.#clock = clock;
    this.#request = { id: randomUUID(), user, action, isWaiting: false };
  }

  #post(path: string, body: object): Promise<unknown> {
    return callStack(this.#target, this.#stack, { method: "POST", path, body });
  }

  /** Repeats an idempotent request while the managers are unavailable. */
  #persist(path: string, body: object): Promise<unknown> {
    return retryOnError(() => this.#post(path, body), {
      clock: this.#clock,
      delayMs: POLL_MS,
      signal: this.signal,
      shouldRetry: (error, attempt) => isTransient(error) && attempt < MAX_ATTEMPTS,
    });
  }

  /** Takes the lock, or returns its holder. A probe takes nothing. */
  async tryLock(step: "take" | "probe" = "take"): Promise<LockHolder | undefined> {
    const { holder } = (await this.#post("lock", { ...this.#request, step })) as LockState;
    if (holder || step === "probe" || this.#holding) return holder;
    this.#holding = new AbortController();
    const { signal } = this.#holding;
    const renew = async () => {
      await this.#post("lock", { ...this.#request, step: "renew" }).catch((error) => {
        if (!isTransient(error) && !signal.aborted) this.#lost.abort(error);
      });
      return this.signal.aborted;
    };
    sleep(this.#clock, POLL_MS, signal)
      .then(() => pollUntil(renew, { clock: this.#clock, delayMs: POLL_MS, signal }))
      .catch(() => {});
    return undefined;
  }

  /** Waits for the lock, and calls `onWait` once for each client that holds it meanwhile. */
  async lock(onWait: (holder: LockHolder) => void, step: "take" | "probe" = "take"): Promise<void> {
    let since: number | undefined;
    const isFree = async () => {
      const holder = await this.tryLock(step).catch((error) => {
        if (since === undefined || !isTransient(error)) throw error;
        return null;
      });
      if (holder && holder.since !== since) onWait(holder);
      since = holder?.since ?? since;
      return holder === undefined;
    };
    await pollUntil(isFree, { clock: this.#clock, delayMs: POLL_MS, signal: this.signal });
  }

  async unlock(): Promise<void> {
    if (this.#holding) {
      this.#holding.abort();
      this.#holding = undefined;
      const request = { method: "DELETE", path: `lock?id=${this.#request.id}`, timeoutMs: UNLOCK_TIMEOUT_MS };
      this.#unlocking = callStack(this.#target, this.#stack, request).catch(() => {});
    }
    await this.#unlocking;
  }

  /** Records `apply` as a release, which has failed if `apply` throws. Returns its number. */
  async release(start: NewRelease, apply: () => Promise<void>): Promise<number> {
    this.#release = begunRelease(await this.#post("releases", { ...start, lock: this.#request.id }), "").number;
    try {
      await apply();
    } catch (error) {
      if (!this.signal.aborted) await this.#post(...this.#report("failed")).catch(() => {});
      throw error;
    }
    await this.#persist(...this.#report("applied"));
    return this.#release;
  }

  /** Applies a planned rollback as a release. Returns undefined if the stack has changed since the plan was made. */
  async rollBack(choice: RollbackChoice, fingerprint: string) {
    try {
      const begun = begunRelease(await this.#post("rollback", { ...choice, fingerprint, lock: this.#request.id }), "");
      this.#release = begun.number;
      return begun;
    } catch (error) {
      if (error instanceof EngineRefusal && error.code === "conflict") return undefined;
      throw error;
    }
  }

  /** From here on the client only waits, so a rollback may take over. */
  async beginWaiting(): Promise<void> {
    this.#request = { ...this.#request, isWaiting: true };
    // Without a release the wait is usually over at once. Otherwise the next renewal reports it.
    if (this.#release !== undefined) await this.#persist("lock", { ...this.#request, step: "renew" });
  }

  /** Stores the release's result, if there is a release. It replaces an earlier one, and fails if another client has taken over. */
  async finish(result: "ready" | "failed"): Promise<void> {
    if (this.#release !== undefined) await this.#persist(...this.#report(result));
  }

  #report(state: string): [string, object] {
    return [`releases/${this.#release}`, { lock: this.#request.id, state }];
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#lost.abort(conflict(`the ${this.#request.action} was interrupted`));
    await this.unlock();
  }
}
