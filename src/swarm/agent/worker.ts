/**
 * The worker manages this node's tasks: it applies assignments, runs one `TaskRunner` per task, persists the tasks and
 * removes those that are no longer assigned.
 */
import { clone } from "@bufbuild/protobuf";
import type { AssignmentsMessage } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, type TaskStatus } from "#proto/docker/swarmkit/types_pb.js";
import { Emitter, Mutex } from "../../base/async.ts";
import { createYielder } from "../../base/yield.ts";
import type { Clock } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { Backoff } from "../../base/time/backoff.ts";
import { retryOnError } from "../../base/time/repeat.ts";
import { isStateful } from "../volumes/storage.ts";
import type { Executor, TaskController } from "../types.ts";
import { assignmentChanges } from "./assignments.ts";
import type { Attachments } from "./attachments.ts";
import { DependencyStore } from "./dependencies.ts";
import { conflictWith, sharesStorage } from "./exclusion.ts";
import type { TaskDb } from "./task-db.ts";
import { TaskRunner } from "./task-runner.ts";
import { ended, isTerminal, isTransitional, rejected } from "./transitions.ts";

/** The backoff between attempts to remove a task's resources from this host. */
const removeBackoff = { firstMs: 1_000, maxMs: 60_000 };

export interface WorkerOptions {
  readonly executor: Executor;
  readonly attachments: Attachments;
  readonly db: TaskDb;
  readonly clock: Clock;
  readonly log: Logger;
  /** Called when a task's status changes. A `transitional` status will change again soon. */
  report(taskId: string, status: TaskStatus, transitional: boolean): void;
  /** Called when a task is no longer assigned. */
  forget(taskId: string): void;
}

/** An assigned task. It has no runner if its controller could not be created. */
interface Entry {
  task: Task;
  runner?: TaskRunner;
}

export class Worker {
  /** Emitted for each new runner. */
  readonly started = new Emitter<TaskRunner>();
  #options: WorkerOptions;
  #entries = new Map<string, Entry>();
  #removals = new Map<string, Promise<void>>();
  /** Tasks that are no longer assigned and may still run, with the desired state ORPHANED. */
  #leaving = new Set<Required<Entry>>();
  /** Maps a task's ID to the services that have shared its storage. It is persisted as `Task.sharingServices`. */
  #sharing = new Map<string, Set<string>>();
  /** True while a message or the stored tasks are only partly applied. No task starts in that state. */
  #isPartial = false;
  /** Set when the controller of an already started task could not be created. */
  #hasUncontrolled = false;
  #dependencies = new DependencyStore();
  /** Resolves with the first complete assignment set. From then on, a missing secret is an error. */
  #synced = Promise.withResolvers<void>();
  /** The session that delivered the latest assignments. Once it has ended, they may be outdated. */
  #session: AbortSignal | undefined;
  #mutex = new Mutex();
  #closing = new AbortController();
  /** The task objects that are already on disk and need not be written again. */
  #written = new WeakSet<Task>();

  constructor(options: WorkerOptions) {
    this.#options = options;
  }

  /** Resumes the tasks of the agent's previous run. */
  restore(): Promise<void> {
    return this.#change(async () => {
      const stored = this.#options.db.load();
      const known = [...stored.map(({ task }) => task.id), ...this.#options.db.unread()];
      await this.#options.executor.keepOnly?.(new Set(known));
      await Promise.all(
        stored.map(async ({ task, removing }) => {
          this.#sharing.set(task.id, new Set(task.sharingServices));
          await this.#start({ ...task, sharingServices: [] }, true);
          if (removing) this.#remove(task.id, { volumes: false });
        }),
      );
      // Tasks that Docker or an older Skein started have no record of shared storage yet.
      for (const runner of this.runners()) if (runner.mayRun) this.#recordSharing(runner.task);
    });
  }

  /** Applies an assignment message. Resolves when its tasks have runners. `session` aborts when the session ends. */
  apply(message: AssignmentsMessage, session = this.#closing.signal): Promise<void> {
    return this.#change(async () => {
      if (this.#closing.signal.aborted) return;
      this.#session = session;
      const { complete, secrets, configs, stacks, tasks, volumes } = assignmentChanges(message);
      const dependencies = this.#dependencies;
      if (complete) dependencies.reset();
      for (const secret of secrets.put) dependencies.putSecret(secret);
      for (const id of secrets.remove) dependencies.removeSecret(id);
      for (const config of configs.put) dependencies.putConfig(config);
      for (const id of configs.remove) dependencies.removeConfig(id);
      if (complete || stacks.length > 0) this.#options.executor.updateStacks?.(stacks, complete);
      if (complete) this.#synced.resolve();
      if (volumes.length > 0) this.#options.log.warn("cluster volumes are not supported", { volumes });

      const listed = new Set(tasks.put.map((task) => task.id));
      const gone = complete ? [...this.#entries.keys()].filter((id) => !listed.has(id)) : tasks.remove;
      // Yield to the event loop: a message may add or remove hundreds of tasks, each with a file.
      const maybeYield = createYielder();
      for (const id of gone) {
        await maybeYield();
        this.#remove(id, { volumes: true });
      }
      if (complete) await this.#forgetUnread(listed);
      const taken: Promise<void>[] = [];
      for (const task of tasks.put) {
        await maybeYield();
        taken.push(this.#put(task));
      }
      await Promise.all(taken);
    });
  }

  #change(work: () => Promise<void>): Promise<void> {
    return this.#mutex.run(async () => {
      this.#isPartial = true;
      try {
        await work();
        await this.#removeUncontrolled();
      } finally {
        this.#isPartial = false;
        this.#wake();
      }
    });
  }

  /** A task without a controller is reported as failed and will be replaced, so its container must not keep running. */
  async #removeUncontrolled(): Promise<void> {
    if (!this.#hasUncontrolled) return;
    const { db, executor } = this.#options;
    const controlled = this.runners().map(({ task }) => task.id);
    await executor.keepOnly?.(new Set([...controlled, ...this.#removals.keys(), ...db.unread()]));
    this.#hasUncontrolled = false;
  }

  #wake(): void {
    for (const { runner } of this.#entries.values()) runner?.wake();
  }

  #startBlocker(task: Task): string | undefined {
    if (this.#isPartial) return "";
    // The managers may have pinned the slot to another node meanwhile, and what this task wrote would then be lost.
    if (task.startCheck?.isProvisional && (!this.#session || this.#session.aborted)) return "";
    for (const entries of [this.#leaving, this.#entries.values()]) {
      for (const entry of entries) {
        const { runner } = entry;
        if (!runner) continue;
        const observed = { sharingServices: this.#sharing.get(entry.task.id), stoppingMs: runner.stoppingMs };
        const conflict = conflictWith(task, entries === this.#leaving ? entry.task : runner.task, observed);
        if (conflict && runner.mayRun) return conflict;
      }
    }
    return undefined;
  }

  /** Records which running tasks share writable storage with `task`. Each task of a pair notes the other's service. */
  #recordSharing(task: Task): void {
    if (!isStateful(task)) return;
    const add = (to: Task, { serviceId }: Task) => {
      const services = this.#sharing.get(to.id) ?? new Set();
      if (services.has(serviceId)) return;
      this.#sharing.set(to.id, services.add(serviceId));
      this.#persist(to);
    };
    for (const runner of this.runners()) {
      if (!sharesStorage(task, runner.task) || !runner.mayRun) continue;
      add(task, runner.task);
      add(runner.task, task);
    }
  }

  #delete(id: string): void {
    this.#sharing.delete(id);
    this.#options.db.delete(id);
  }

  /** Removes the tasks with unreadable files that the complete assignment set does not list. */
  async #forgetUnread(listed: ReadonlySet<string>): Promise<void> {
    const { db, executor } = this.#options;
    const over = db.unread().filter((id) => !listed.has(id));
    if (over.length === 0) return;
    for (const id of over) db.delete(id);
    await executor.keepOnly?.(new Set([...listed, ...this.#entries.keys(), ...this.#removals.keys()]));
  }

  /** All tasks assigned here, with their local status. */
  tasks(): Task[] {
    return [...this.#entries.values()].map((entry) => entry.runner?.task ?? entry.task);
  }

  /** The tasks that use their addresses or are about to, including those that are no longer assigned. */
  addressUsers(): Task[] {
    const live = this.runners().filter(
      ({ mayRun, task }) => mayRun || !isTerminal(task.status?.state ?? TaskState.NEW),
    );
    return [...live, ...this.#leaving].map(({ task }) => task);
  }

  runners(): TaskRunner[] {
    return [...this.#entries.values()].flatMap((entry) => entry.runner ?? []);
  }

  /** The runners of the tasks that are no longer assigned, and are still being removed. */
  leavingRunners(): TaskRunner[] {
    return [...this.#leaving].map(({ runner }) => runner);
  }

  /** Stops the runners. The tasks keep running. */
  async close(): Promise<void> {
    this.#closing.abort(new Error("the agent is stopping"));
    await this.#mutex.run(() => Promise.all(this.runners().map((runner) => runner.stop())));
    await Promise.all(this.#removals.values());
    await Promise.all(this.runners().map((runner) => runner.controller.close().catch(() => {})));
  }

  /** Stops and removes all tasks when the node leaves the swarm. Their volumes remain on the host. */
  async removeAll(): Promise<void> {
    await this.#mutex.run(async () => {
      for (const id of [...this.#entries.keys()]) this.#remove(id, { volumes: false });
    });
    await Promise.all(this.#removals.values());
  }

  /**
   * Stops all tasks and records them as failed with this reason, regardless of their exit status, since they should
   * still be running.
   */
  async stopAll(reason: string): Promise<void> {
    const { clock, log } = this.#options;
    await this.#mutex.run(() =>
      Promise.all(
        this.runners().map(async (runner) => {
          await runner.stop();
          const { status } = runner.task;
          if (!status || isTerminal(status.state)) return;
          try {
            await runner.controller.shutdown(this.#closing.signal);
          } catch (error) {
            log.warn("failed to stop a task", { task: runner.task.id, error });
          }
          this.#persist(withStatus(runner.task, (last) => ended(last, reason, clock.now())));
        }),
      ),
    );
  }

  /**
   * Like `stopAll`, for a node that keeps running. Containers and volumes remain, and later assignments are applied as
   * usual. A task that fails to stop is left for the next call.
   */
  endAll(reason: string): Promise<void> {
    const { clock, log, report } = this.#options;
    const { signal } = this.#closing;
    const end = async (runner: TaskRunner) => {
      await runner.stop();
      let { task } = runner;
      try {
        await runner.controller.shutdown(signal);
        task = withStatus(task, (last) => (isTerminal(last.state) ? last : ended(last, reason, clock.now())));
        this.#persist(task);
      } catch (error) {
        log.warn("failed to stop a task; retrying", { task: task.id, error });
      }
      await runner.controller.close().catch(() => {});
      await this.#start(task, true);
      if (task.status) report(task.id, task.status, false);
    };
    const isLive = ({ task }: TaskRunner) =>
      task.spec?.runtime.case !== "attachment" && !isTerminal(task.status?.state ?? TaskState.NEW);
    return this.#change(async () => {
      if (!signal.aborted) await Promise.all(this.runners().filter(isLive).map(end));
    });
  }

  async #put(task: Task): Promise<void> {
    const entry = this.#entries.get(task.id);
    if (entry?.runner) {
      entry.runner.update(task);
      // Every new session resends all tasks, so write only those that have changed.
      if (!this.#written.has(entry.runner.task)) this.#persist(entry.runner.task);
    } else if (!entry) {
      await this.#start(task);
    }
  }

  /** Persists a task. Errors are only logged: a full disk must not block status reports or other tasks. */
  #persist(task: Task, removing = false): void {
    try {
      this.#options.db.put({ ...task, sharingServices: [...(this.#sharing.get(task.id) ?? [])] }, removing);
      this.#written.add(task);
    } catch (error) {
      this.#options.log.warn("failed to persist a task's state", { task: task.id, error });
    }
  }

  /** Creates a task's controller and runner. A `known` task comes from the previous run and already has a file. */
  async #start(task: Task, known = false): Promise<void> {
    const { db, log, report } = this.#options;
    await this.#removals.get(task.id);
    const entry: Entry = { task };
    this.#entries.set(task.id, entry);
    let controller: TaskController;
    try {
      // Reject a task that cannot be persisted: it would be lost in a crash, and another node may have disk space.
      if (!known) db.put(task);
      this.#written.add(task);
      controller = await this.#controller(task);
    } catch (error) {
      log.error("failed to create a task's controller", { task: task.id, error });
      const state = task.status?.state ?? TaskState.NEW;
      this.#hasUncontrolled ||= state >= TaskState.STARTING && !isTerminal(state);
      entry.task = withStatus(task, (status) => rejected(status, messageOf(error), this.#options.clock.now()));
      this.#persist(entry.task);
      if (entry.task.status) report(task.id, entry.task.status, false);
      return;
    }
    entry.runner = new TaskRunner({
      task,
      controller,
      clock: this.#options.clock,
      log,
      report: (changed) => {
        // A late status of a task that is being removed must not recreate its file.
        if (this.#entries.get(changed.id) !== entry) return;
        const { status } = changed;
        if (status?.state === TaskState.STARTING) this.#recordSharing(changed);
        const transitional = status !== undefined && isTransitional(status, changed.desiredState);
        // States before STARTING need not be persisted: a restored task starts over and finds what was prepared.
        if (!transitional || status.state >= TaskState.STARTING) this.#persist(changed);
        if (status) report(changed.id, status, transitional);
        if (status && isTerminal(status.state)) this.#wake();
      },
      startBlocker: (ready) => this.#startBlocker(ready),
      dependenciesKnown: (signal) => this.#dependenciesKnown(task, signal),
    });
    this.started.emit(entry.runner);
  }

  #controller(task: Task): Promise<TaskController> {
    if (task.spec?.runtime.case === "attachment") return Promise.resolve(this.#options.attachments.controller(task));
    return this.#options.executor.controller(task, this.#dependencies.of(task));
  }

  async #dependenciesKnown(task: Task, signal: AbortSignal): Promise<void> {
    // While this daemon was down, a pinned slot may have been released and restored on another node.
    if (!task.startCheck && this.#dependencies.satisfies(task)) return;
    const aborted = Promise.withResolvers<never>();
    const onAbort = () => aborted.reject(signal.reason);
    signal.addEventListener("abort", onAbort, { once: true });
    try {
      await Promise.race([this.#synced.promise, aborted.promise]);
    } finally {
      signal.removeEventListener("abort", onAbort);
    }
  }

  #remove(id: string, options: { volumes: boolean }): void {
    const entry = this.#entries.get(id);
    if (!entry) return;
    this.#entries.delete(id);
    this.#options.forget(id);
    const { runner } = entry;
    if (!runner) {
      this.#delete(id);
      return;
    }
    this.#persist(runner.task, true);
    const leaving = { task: { ...runner.task, desiredState: TaskState.ORPHANED }, runner };
    this.#leaving.add(leaving);
    const removal = this.#removeFully(runner, options).finally(() => {
      this.#removals.delete(id);
      this.#leaving.delete(leaving);
      this.#wake();
    });
    this.#removals.set(id, removal);
  }

  /** Retries the removal until it succeeds, because leftovers would hold addresses, ports and disk space. */
  async #removeFully(runner: TaskRunner, options: { volumes: boolean }): Promise<void> {
    const { clock, log } = this.#options;
    const { signal } = this.#closing;
    const backoff = new Backoff(clock, removeBackoff);
    const remove = async () => {
      signal.throwIfAborted();
      await runner.remove(signal, options);
      this.#delete(runner.task.id);
    };
    // Only a shutdown ends the attempts.
    await retryOnError(remove, {
      clock,
      signal,
      delayMs: () => backoff.next(),
      shouldRetry: () => !signal.aborted,
      onRetry: (error) => log.warn("failed to remove a task; retrying", { task: runner.task.id, error }),
    }).catch(() => {});
  }
}

function withStatus(task: Task, change: (status: TaskStatus) => TaskStatus): Task {
  const next = clone(TaskSchema, task);
  if (next.status) next.status = change(next.status);
  return next;
}
