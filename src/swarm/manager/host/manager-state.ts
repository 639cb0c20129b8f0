/** Whether a manager still belongs to its swarm. Each transition is final, and notifies the listeners. */
import { Emitter } from "../../../base/async.ts";
import { FORCING_DISCARDS, LEAVING_DELETES } from "../../node/messages.ts";
import { steppedDown } from "../membership/split-brain/messages.ts";
import type { Successor } from "../membership/split-brain/superseded.ts";

const OUTDATED =
  "This manager's state is older than what the other managers had from it: it was restored from a backup, or its disk " +
  "lost writes. Remove it (on another manager: docker node demote, docker node rm --force), then leave the swarm " +
  `here (docker swarm leave --force) and join again. ${LEAVING_DELETES} ` +
  `If the others are lost: docker swarm init --force-new-cluster. ${FORCING_DISCARDS}`;

export class ManagerState {
  readonly changes = new Emitter<void>();
  #isRemoved = false;
  #isOutdated = false;
  #successor: Successor | undefined;

  get isRemoved(): boolean {
    return this.#isRemoved;
  }

  get isOutdated(): boolean {
    return this.#isOutdated;
  }

  get successor(): Successor | undefined {
    return this.#successor;
  }

  get fault(): string | undefined {
    if (this.#successor) return steppedDown(this.#successor);
    return this.#isOutdated ? OUTDATED : undefined;
  }

  /** The others removed this manager's member. */
  remove(): void {
    this.#isRemoved = true;
    this.changes.emit();
  }

  /** Call this when this manager's data turns out to be older than what the other managers had received from it. */
  outdate(): void {
    this.#isOutdated = true;
    this.changes.emit();
  }

  /** Call this when the swarm has split, and this manager yields to the side that `successor` belongs to. */
  stepDown(successor: Successor): void {
    this.#successor = successor;
    this.changes.emit();
  }
}
