/**
 * Decides when the node looks for database servers in its tasks. It looks often after a start. From then on the tasks take
 * turns, one at each tick, so a server that starts late is found, and idle tasks add no cost.
 */
import type { Clock } from "../../base/time/clock.ts";

const FIRST_LOOK_MS = 100;
const MAX_DELAY_MS = 3_000;
/** A task is looked at on its own for this long, which takes about 15 looks. */
const YOUNG_MS = 30_000;
const TURN_MS = 2_000;

/** Looks at one container. It never rejects. */
type Look = () => Promise<void>;

export class DatabaseWatch {
  /** The IDs of this node's jobs and one-offs. */
  readonly exemptTasks = new Set<string>();
  /** The IDs of the containers that have passed the look for another server, and do not run yet. */
  readonly starting = new Set<string>();
  readonly #clock: Clock;
  /** By container ID, in the order of their next turns. */
  readonly #looks = new Map<string, Look>();
  #stopTurns: (() => void) | undefined;

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Watches a container that has just started, or that a new daemon has adopted. */
  add(id: string, look: Look): Disposable {
    let cancel = () => {};
    const lookAfter = (delayMs: number, ageMs: number) => {
      cancel = this.#clock.after(delayMs, () => {
        void look();
        if (ageMs + delayMs < YOUNG_MS) lookAfter(Math.min(delayMs * 1.5, MAX_DELAY_MS), ageMs + delayMs);
      });
    };
    lookAfter(FIRST_LOOK_MS, 0);
    this.#looks.set(id, look);
    this.#stopTurns ??= this.#clock.every(TURN_MS, () => this.#takeTurn());
    return {
      [Symbol.dispose]: () => {
        cancel();
        if (this.#looks.get(id) === look) this.#looks.delete(id);
        if (this.#looks.size > 0) return;
        this.#stopTurns?.();
        this.#stopTurns = undefined;
      },
    };
  }

  /** Has a container's task report now what another task's check has found in it. */
  async lookAt(id: string): Promise<void> {
    await this.#looks.get(id)?.();
  }

  #takeTurn(): void {
    const [next] = this.#looks;
    if (!next) return;
    const [id, look] = next;
    this.#looks.delete(id);
    this.#looks.set(id, look);
    void look();
  }
}
