/** A build as its client sees it: the request, the status stream and the outcome. */
import type { StatusResponse } from "#proto/docker/buildkit/control_pb.js";
import { notFound } from "../../base/errors.ts";
import type { BuildEvent } from "../types.ts";
import type { CacheEntry } from "./caches.ts";
import { StatusLines } from "./status.ts";

/** A client's status and gateway calls race with the call that starts the build. */
const WAIT_MS = 3000;

export interface Exporter {
  readonly type: string;
  readonly attrs: Readonly<Record<string, string>>;
}

/** The build parameters from `Control.Solve`. */
export interface SolveOrder {
  readonly ref: string;
  readonly session: string;
  readonly exporters: readonly Exporter[];
  readonly entitlements: readonly string[];
  /** `--cache-to`. */
  readonly cacheExports: readonly CacheEntry[];
}

export class SolveJob {
  readonly order: SolveOrder;
  /** Aborted when the client disconnects or the engine stops. */
  readonly signal: AbortSignal;
  /** Resolves with the metadata that the gateway client returns when it is done. */
  readonly returned: PromiseWithResolvers<Readonly<Record<string, string>>> = Promise.withResolvers();
  readonly ended: PromiseWithResolvers<void> = Promise.withResolvers();
  readonly #lines: StatusLines;
  readonly #history: StatusResponse[] = [];
  #more: PromiseWithResolvers<void> = Promise.withResolvers();
  #over = false;

  constructor(asked: SolveOrder, signal: AbortSignal) {
    this.order = asked;
    this.#lines = new StatusLines(asked.ref);
    this.signal = signal;
    this.returned.promise.catch(() => {});
  }

  readonly emit = (event: BuildEvent): void => {
    const line = this.#lines.add(event);
    if (!line) return;
    this.#history.push(line);
    this.#wake();
  };

  end(): void {
    this.#over = true;
    this.ended.resolve();
    this.#wake();
  }

  #wake(): void {
    const more = this.#more;
    this.#more = Promise.withResolvers();
    more.resolve();
  }

  /** Streams all status updates of the build from its start. */
  async *status(signal: AbortSignal): AsyncGenerator<StatusResponse> {
    const gone = new Promise<void>((resolve) => signal.addEventListener("abort", () => resolve(), { once: true }));
    for (let at = 0; !signal.aborted;) {
      const line = this.#history[at];
      if (line) {
        at++;
        yield line;
      } else if (this.#over) return;
      else await Promise.race([this.#more.promise, gone]);
    }
  }
}

export class Jobs {
  readonly #jobs = new Map<string, SolveJob>();
  readonly #waiting = new Map<string, Set<(job: SolveJob) => void>>();

  add(job: SolveJob): Disposable {
    const { ref } = job.order;
    this.#jobs.set(ref, job);
    for (const resolve of this.#waiting.get(ref) ?? []) resolve(job);
    return {
      [Symbol.dispose]: () => {
        job.end();
        // Retain the job briefly for a status call that arrives late.
        setTimeout(() => this.#jobs.get(ref) === job && this.#jobs.delete(ref), WAIT_MS).unref();
      },
    };
  }

  async get(ref: string): Promise<SolveJob> {
    const known = this.#jobs.get(ref);
    if (known) return known;
    const others = this.#waiting.get(ref) ?? new Set();
    this.#waiting.set(ref, others);
    return await new Promise<SolveJob>((resolve, reject) => {
      const timer = setTimeout(() => found(undefined), WAIT_MS);
      const found = (job: SolveJob | undefined) => {
        clearTimeout(timer);
        others.delete(found);
        if (others.size === 0) this.#waiting.delete(ref);
        if (job) resolve(job);
        else reject(notFound(`no such job ${ref}`));
      };
      others.add(found);
    });
  }
}
