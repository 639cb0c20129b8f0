/**
 * Change notification for the streams to nodes: each stream waits on a feed that accumulates the changes for its node.
 */
import type { ServiceOfStack } from "./sent-stacks.ts";

/** The pending changes of one stream. */
export class Feed implements Disposable {
  readonly tasks = new Set<string>();
  readonly dependencies = new Map<string, ["secret" | "config", string]>();
  readonly services = new Map<string, ServiceOfStack>();
  readonly #close: () => void;
  #wake: (() => void) | undefined;
  #marked = false;

  constructor(close: () => void) {
    this.#close = close;
  }

  /** Wakes the stream. */
  mark(): void {
    this.#marked = true;
    this.#wake?.();
  }

  /** Resolves to true after a `mark`, or to false when the signal is aborted. */
  next(signal: AbortSignal): Promise<boolean> {
    return new Promise((resolve) => {
      const finish = () => {
        if (!this.#marked && !signal.aborted) return;
        signal.removeEventListener("abort", finish);
        this.#wake = undefined;
        this.#marked = false;
        resolve(!signal.aborted);
      };
      this.#wake = finish;
      signal.addEventListener("abort", finish, { once: true });
      finish();
    });
  }

  [Symbol.dispose](): void {
    this.#close();
  }
}

/** The feeds of all streams of one kind, by node. A reconnecting node may briefly have two. */
export class Feeds {
  readonly #byNode = new Map<string, Set<Feed>>();

  /** Opens a feed for a new stream. The caller disposes of it when the stream closes. */
  open(nodeId: string): Feed {
    const set = this.#byNode.get(nodeId) ?? new Set();
    this.#byNode.set(nodeId, set);
    const feed = new Feed(() => {
      set.delete(feed);
      if (set.size === 0 && this.#byNode.get(nodeId) === set) this.#byNode.delete(nodeId);
    });
    set.add(feed);
    return feed;
  }

  of(nodeId: string): Iterable<Feed> {
    return this.#byNode.get(nodeId) ?? [];
  }

  *all(): Iterable<Feed> {
    for (const feeds of this.#byNode.values()) yield* feeds;
  }
}
