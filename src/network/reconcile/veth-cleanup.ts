/**
 * Outer halves of pairs whose inner halves' namespaces have ended. The kernel removes them by itself, many in one go. To delete one
 * takes 50 ms in which nothing else is changed in its namespace: each is left to the kernel for a while first.
 */
import type { Clock } from "../../base/time/clock.ts";
import type { NamespaceKey } from "../state.ts";

export interface OuterLink {
  readonly key: NamespaceKey;
  readonly name: string;
}

/** How long the kernel is given at least. Those that come meanwhile are due together, after as long again. */
const GRACE_MS = 500;

export class VethCleanup implements Disposable {
  readonly #clock: Clock;
  readonly #onDue: (links: readonly OuterLink[]) => void;
  /** In the order in which they came. */
  readonly #links: OuterLink[] = [];
  #cancel: (() => void) | undefined;
  #isClosed = false;

  constructor(clock: Clock, onDue: (links: readonly OuterLink[]) => void) {
    this.#clock = clock;
    this.#onDue = onDue;
  }

  add(links: readonly OuterLink[]): void {
    this.#links.push(...links);
    this.#wait();
  }

  /** Gives all that wait, which then never become due. */
  take(): OuterLink[] {
    this.#cancel?.();
    this.#cancel = undefined;
    return this.#links.splice(0);
  }

  #wait(): void {
    const count = this.#links.length;
    if (count === 0 || this.#isClosed) return;
    this.#cancel ??= this.#clock.after(GRACE_MS, () => {
      this.#cancel = undefined;
      const due = this.#links.splice(0, count);
      this.#wait();
      this.#onDue(due);
    });
  }

  [Symbol.dispose](): void {
    this.#isClosed = true;
    this.take();
  }
}
