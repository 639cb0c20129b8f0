/** Coordinates a manager's shutdown: it is closed only once, and its parts stop in the reverse order of their start. */
import { unavailable } from "../../../base/errors.ts";

export class ManagerLifetime {
  readonly #undo = new AsyncDisposableStack();
  readonly #closing = new AbortController();
  readonly #failed = Promise.withResolvers<never>();
  #closed: Promise<void> | undefined;

  constructor() {
    this.#failed.promise.catch(() => {});
  }

  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  get failed(): Promise<never> {
    return this.#failed.promise;
  }

  /** Reports a fatal error. It is ignored during shutdown, when work in progress is expected to fail. */
  fail(error: unknown): void {
    if (!this.closing.aborted) this.#failed.reject(error);
  }

  /** Registers a function to run at shutdown. Throws if the parts are already being stopped. */
  defer(stop: () => void | Promise<void>): void {
    this.#undo.defer(stop);
  }

  /** Shuts the manager down. `handOver` runs first, while all parts still work, so that it can transfer leadership. */
  close(handOver: () => Promise<void>): Promise<void> {
    this.#closed ??= (async () => {
      this.#closing.abort(unavailable("the manager is stopping"));
      await handOver();
      await this.#undo.disposeAsync();
    })();
    return this.#closed;
  }
}
