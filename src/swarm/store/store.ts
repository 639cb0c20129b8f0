/**
 * The swarm's object store: in memory for reads, and persisted in a backend (etcd).
 *
 * A write becomes visible only when the backend has made it durable. Transactions that arrive during a commit are
 * group-committed in order, which shares the cost of an fsync. Each object's version is the backend's revision, and the
 * backend compares it (optimistic concurrency), so two conflicting writes cannot both succeed.
 */

import type { Clock } from "../../base/time/clock.ts";
import { SkeinError, unavailable } from "../../base/errors.ts";
import { pushAll } from "../../base/collections/list.ts";
import type { Logger } from "../../base/log.ts";
import { type Entry, type StoreBackend, TooLarge } from "./backend.ts";
import { ObjectTables, type Reader } from "./memory.ts";
import { type ObjectKind, type ObjectOf, objectKinds, versionOf, withVersion } from "./objects.ts";
import { Overlay, type Transaction, type Write } from "./transaction.ts";

/** One change of a commit. */
export type StoreChange = {
  [K in ObjectKind]: {
    readonly action: "create" | "update" | "remove";
    readonly kind: K;
    readonly object: ObjectOf<K>;
    readonly old: ObjectOf<K> | undefined;
  };
}[ObjectKind];

/** A group commit is closed at this many writes. A single transaction is limited to `MAX_WRITES`. */
const GROUP_WRITES = 2000;
export const MAX_WRITES = 5000;
/** How many objects `batch` puts into one transaction. */
const BATCH_ITEMS = 500;
/** A transaction fails after this many consecutive conflicts. */
const MAX_RACES = 10;

const closed = () => unavailable("the swarm store is closed");

interface Job {
  readonly urgent: boolean;
  run(tx: Transaction): void;
  resolve(): void;
  reject(error: unknown): void;
}

export class ObjectStore {
  readonly #tables = new ObjectTables();
  readonly #backend: StoreBackend;
  readonly #clock: Clock;
  readonly #log: Logger;
  #revision = 0n;
  #queue: Job[] = [];
  #busy = false;
  #closed = false;
  #listeners = new Set<(changes: StoreChange[]) => void>();
  #caughtUp: { revision: bigint; resolve: () => void; reject: (error: unknown) => void }[] = [];
  #watched = 0n;
  /** Tombstones for objects that this store removed, until the watch delivers the removal. */
  #tombstones = new Map<string, bigint>();
  #stopWatch: () => void = () => {};
  #committing = false;
  #held: [Entry[], bigint, boolean][] = [];

  private constructor(backend: StoreBackend, clock: Clock, log: Logger) {
    this.#backend = backend;
    this.#clock = clock;
    this.#log = log;
  }

  /** Loads all objects and watches for changes from that revision. */
  static async open(backend: StoreBackend, clock: Clock, log: Logger): Promise<ObjectStore> {
    const store = new ObjectStore(backend, clock, log);
    const { revision, entries } = await backend.load();
    for (const { kind, object } of entries) store.#tables.put(kind, object() as never);
    store.#revision = revision;
    store.#watched = revision;
    store.#stopWatch = backend.watch(revision, (changed, upTo, complete) => {
      store.#onWatch(changed, upTo, complete);
    });
    return store;
  }

  /** A copy of the store whose writes go nowhere, for dry runs. */
  fork(): ObjectStore {
    const backend: StoreBackend = {
      load: () => this.#backend.load(),
      commit: async () => ({ applied: true, revision: copy.#revision + 1n }),
      watch: () => () => {},
    };
    const copy: ObjectStore = new ObjectStore(backend, this.#clock, this.#log);
    for (const kind of objectKinds)
      for (const object of this.#tables.all(kind)) copy.#tables.put(kind, object as never);
    copy.#revision = this.#revision;
    return copy;
  }

  /** The current state. Callers must not modify the objects. */
  get view(): Reader {
    return this.#tables;
  }

  /** The revision of the last change applied here. */
  get revision(): bigint {
    return this.#revision;
  }

  /**
   * Resolves when all changes up to this revision, including other managers' writes, are visible here. Rejects on
   * `close`.
   */
  async reached(revision: bigint): Promise<void> {
    if (this.#revision < revision) await this.#catchUp(revision);
  }

  /** Called after each commit, with its changes in order. */
  onCommit(listener: (changes: StoreChange[]) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /**
   * Runs `fn` in a transaction and resolves with its result once it is durable and visible. `fn` may run more than once
   * and must have no side effects. If it throws, nothing is written. An `urgent` transaction goes before all that are not.
   */
  update<T>(fn: (tx: Transaction) => T, urgent = false): Promise<T> {
    return new Promise<T>((resolve, reject) => {
      if (this.#closed) {
        reject(closed());
        return;
      }
      let value: T;
      const job: Job = {
        urgent,
        run: (tx) => {
          value = fn(tx);
        },
        resolve: () => resolve(value),
        reject,
      };
      const place = urgent ? this.#queue.findIndex((queued) => !queued.urgent) : -1;
      if (place >= 0) this.#queue.splice(place, 0, job);
      else this.#queue.push(job);
      if (!this.#busy) {
        this.#busy = true;
        // Wait a microtask, so that updates made in the same turn share a commit.
        queueMicrotask(() => void this.#drain());
      }
    });
  }

  /** Like `update`, for a user's request. It does not queue behind the writes of the control loops. */
  updateForUser<T>(fn: (tx: Transaction) => T): Promise<T> {
    return this.update(fn, true);
  }

  /**
   * Applies `fn` to many items in transactions of bounded size. An item that is too large for the backend by itself is
   * logged and skipped, so that it blocks nothing else.
   */
  async batch<I>(items: readonly I[], fn: (tx: Transaction, item: I) => void, urgent = false): Promise<void> {
    const waits: Promise<void>[] = [];
    for (let at = 0; at < items.length; at += BATCH_ITEMS) {
      waits.push(this.#applyAll(items.slice(at, at + BATCH_ITEMS), fn, urgent));
    }
    await Promise.all(waits);
  }

  async #applyAll<I>(items: readonly I[], fn: (tx: Transaction, item: I) => void, urgent: boolean): Promise<void> {
    try {
      await this.update((tx) => {
        for (const item of items) fn(tx, item);
      }, urgent);
    } catch (error) {
      if (!(error instanceof TooLarge)) throw error;
      if (items.length === 1) {
        this.#log.error("skipping a change that is too large for the swarm store", {
          item: String(items[0]).slice(0, 80),
        });
        return;
      }
      const half = items.length >> 1;
      await this.#applyAll(items.slice(0, half), fn, urgent);
      await this.#applyAll(items.slice(half), fn, urgent);
    }
  }

  close(): void {
    this.#closed = true;
    this.#stopWatch();
    for (const waiting of [...this.#queue.splice(0), ...this.#caughtUp.splice(0)]) waiting.reject(closed());
  }

  async #drain(): Promise<void> {
    /** Jobs that were too large together are committed one by one. */
    let alone = 0;
    while (this.#queue.length > 0) {
      const overlay = new Overlay(this.#tables, this.#clock.now(), this.#revision + 1n);
      const jobs: Job[] = [];
      const maxJobs = alone > 0 ? 1 : Number.POSITIVE_INFINITY;
      alone = Math.max(0, alone - 1);
      while (this.#queue.length > 0 && overlay.size < GROUP_WRITES && jobs.length < maxJobs) {
        const job = this.#queue.shift();
        if (job && run(job, overlay)) jobs.push(job);
      }
      try {
        await this.#commit(jobs, overlay.writes());
      } catch (error) {
        this.#releaseWatch();
        if (error instanceof TooLarge && jobs.length > 1) {
          this.#queue = [...jobs, ...this.#queue];
          alone = jobs.length;
        } else {
          for (const job of jobs) job.reject(error);
        }
      }
    }
    this.#busy = false;
  }

  async #commit(jobs: Job[], first: Write[]): Promise<void> {
    let writes = first;
    for (let races = 0; races < MAX_RACES; races++) {
      const durable = writes.filter(({ isLocal }) => !isLocal);
      if (durable.length === 0) this.#applyOwn(writes, this.#revision);
      else {
        this.#committing = true;
        const result = await this.#backend.commit(durable).finally(() => {
          this.#committing = false;
        });
        if (!result.applied) {
          this.#releaseWatch();
          await this.#catchUp(result.revision);
          const overlay = new Overlay(this.#tables, this.#clock.now(), this.#revision + 1n);
          for (const job of jobs.splice(0)) if (run(job, overlay)) jobs.push(job);
          writes = overlay.writes();
          continue;
        }
        this.#applyOwn(writes, result.revision);
        this.#releaseWatch();
      }
      for (const job of jobs) job.resolve();
      return;
    }
    throw unavailable("failed to update the swarm store: too many concurrent changes");
  }

  #applyOwn(writes: Write[], revision: bigint): void {
    const changes: StoreChange[] = [];
    for (const { kind, id, object, isLocal } of writes) {
      // If a response was lost, the watch may already have delivered this commit.
      const current = this.#tables.get(kind, id);
      if (current && versionOf(current) >= (isLocal ? 1n : revision)) continue;
      const change = this.#apply(kind, id, object && withVersion(object, isLocal ? 0n : revision));
      if (change) changes.push(change);
      if (!object && !isLocal && this.#watched < revision) this.#tombstones.set(`${kind}/${id}`, revision);
    }
    if (revision > this.#revision) this.#revision = revision;
    this.#emit(changes);
  }

  /** Applies the watch events that were held back during a commit. Most of them are that commit's own changes. */
  #releaseWatch(): void {
    for (const held of this.#held.splice(0)) this.#onWatch(...held);
  }

  #onWatch(entries: Entry[], upTo: bigint, complete: boolean): void {
    if (this.#committing) {
      this.#held.push([entries, upTo, complete]);
      return;
    }
    const changes: StoreChange[] = [];
    for (const { kind, id, revision, object } of entries) {
      const key = `${kind}/${id}`;
      const tombstone = this.#tombstones.get(key);
      if (tombstone !== undefined) {
        if (revision >= tombstone) this.#tombstones.delete(key);
        continue;
      }
      const current = this.#tables.get(kind, id);
      if (current && versionOf(current) >= revision) continue;
      const change = this.#apply(kind, id, object());
      if (change) changes.push(change);
    }
    if (complete) pushAll(changes, this.#removeAllBut(entries, upTo));
    this.#watched = upTo;
    if (upTo > this.#revision) this.#revision = upTo;
    this.#caughtUp = this.#caughtUp.filter(({ revision, resolve }) => {
      if (revision > upTo) return true;
      resolve();
      return false;
    });
    this.#emit(changes);
  }

  #removeAllBut(entries: Entry[], upTo: bigint): StoreChange[] {
    const present = new Set(entries.map(({ kind, id }) => `${kind}/${id}`));
    const changes: StoreChange[] = [];
    for (const kind of objectKinds) {
      for (const object of this.#tables.all(kind)) {
        const isLocal = kind === "slot" && versionOf(object) === 0n;
        if (isLocal || present.has(`${kind}/${object.id}`) || versionOf(object) > upTo) continue;
        const change = this.#apply(kind, object.id, undefined);
        if (change) changes.push(change);
      }
    }
    return changes;
  }

  #apply(kind: ObjectKind, id: string, object: ObjectOf<ObjectKind> | undefined): StoreChange | undefined {
    if (object) {
      const old = this.#tables.put(kind, object as never);
      return { action: old ? "update" : "create", kind, object, old } as StoreChange;
    }
    const old = this.#tables.remove(kind, id);
    return old && ({ action: "remove", kind, object: old, old } as StoreChange);
  }

  #catchUp(revision: bigint): Promise<void> {
    if (this.#watched >= revision) return Promise.resolve();
    if (this.#closed) return Promise.reject(closed());
    return new Promise((resolve, reject) => this.#caughtUp.push({ revision, resolve, reject }));
  }

  #emit(changes: StoreChange[]): void {
    if (changes.length === 0) return;
    for (const listener of [...this.#listeners]) {
      try {
        listener(changes);
      } catch (error) {
        this.#log.error("a listener of the swarm store failed", { error });
      }
    }
  }
}

/** Runs one job on the overlay. A job that throws is rolled back and rejected. */
function run(job: Job, overlay: Overlay): boolean {
  const mark = overlay.mark();
  try {
    job.run(overlay);
    if (overlay.size - mark > MAX_WRITES) throw new SkeinError("internal", "transaction too large");
    return true;
  } catch (error) {
    overlay.rollback(mark);
    job.reject(error);
    return false;
  }
}
