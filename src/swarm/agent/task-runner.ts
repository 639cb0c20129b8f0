/**
 * Drives one task through the state table in `transitions.ts`, one controller call at a time. A task update cancels the
 * current call only if it requires a different step, or if the call is waiting for the task to exit.
 */
import { isDeepStrictEqual } from "node:util";
import { create, equals, toBinary } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type DatabaseStatus,
  MountStatusSchema,
  TaskState,
  type TaskStatus,
  TaskStatusSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { orAbort } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { policyRevision } from "../policy/specs.ts";
import { type TaskController, TaskFailed, TaskRetry } from "../types.ts";
import { isTerminal, nextStep, type Outcome, settle, type TaskStep } from "./transitions.ts";

/** The delay before a transient error is retried. */
const RETRY_MS = 1000;
/** How often a task's ports are checked while it has a successor. */
const PORT_POLL_MS = 1000;

export interface TaskRunnerOptions {
  readonly task: Task;
  readonly controller: TaskController;
  readonly clock: Clock;
  readonly log: Logger;
  /** Called with each new status, before the next step begins. */
  report(task: Task): void;
  /** Resolves when the task's secrets, configs and pins are known. Awaited before `prepare` and `start`. */
  dependenciesKnown(signal: AbortSignal): Promise<void>;
  /**
   * Returns why the task must not start yet, or undefined if it may start. An empty string makes it wait without a
   * message. The runner calls this again after `wake`.
   */
  startBlocker?(task: Task): string | undefined;
}

export class TaskRunner {
  readonly controller: TaskController;
  #options: TaskRunnerOptions;
  #task: Task;
  #changed: PromiseWithResolvers<void> = Promise.withResolvers();
  /** The controller has not received the latest version of the task yet. */
  #stale = false;
  #running: { step: TaskStep; abort: AbortController } | undefined;
  #closing = new AbortController();
  #loop: Promise<void>;
  #blocked = false;
  #stoppingSince: number | undefined;
  /** Set once `remove` has shut the task down. The status does not show that, because `remove` reports no state. */
  #removed = false;
  #stopPortPoll: (() => void) | undefined;

  constructor(options: TaskRunnerOptions) {
    this.#options = options;
    this.controller = options.controller;
    this.#task = options.task;
    this.controller.onDatabase?.((database) => this.#setDatabase(database));
    this.#loop = this.#run();
    void this.#relabel();
    void this.#completeStatus();
    queueMicrotask(() => this.#reportClosedPorts());
  }

  /** The task with its local status. */
  get task(): Task {
    return this.#task;
  }

  /** Whether the task's process exists or is being started. */
  get mayRun(): boolean {
    const { state } = status(this.#task);
    const isStarted = !this.#removed && state >= TaskState.STARTING && !isTerminal(state);
    return isStarted || this.controller.isRunning?.() === true;
  }

  /** How long ago this runner began to shut the task down; 0 if it has not. */
  get stoppingMs(): number {
    return this.#stoppingSince === undefined ? 0 : this.#options.clock.steady() - this.#stoppingSince;
  }

  /** Makes a task that is waiting to start check again. The worker calls it when another task stops or changes. */
  wake(): void {
    if (this.#blocked) this.#changed.resolve();
  }

  /** Applies a new version of the task from the managers. The local status remains authoritative. */
  update(task: Task): void {
    // These lists interrupt no step.
    const { awaitedPorts, successorPorts } = task;
    if (!isDeepStrictEqual([awaitedPorts, successorPorts], [this.#task.awaitedPorts, this.#task.successorPorts]))
      this.#task = { ...this.#task, awaitedPorts, successorPorts };
    this.#reportClosedPorts();
    const mine = this.#task;
    if (task.desiredState < mine.desiredState) {
      this.#options.log.error("ignoring a task update that lowers the desired state", {
        task: task.id,
        from: mine.desiredState,
        to: task.desiredState,
      });
      return;
    }
    const next: Task = { ...task, status: status(mine) };
    if (sameTask(next, mine)) return;
    this.#task = next;
    this.#stale = true;
    this.#changed.resolve();
    const hasNewLabels = policyRevision(next.serviceAnnotations) !== policyRevision(mine.serviceAnnotations);
    if (hasNewLabels || !isDeepStrictEqual(next.stackServices, mine.stackServices)) void this.#relabel();
    const running = this.#running;
    if (!running) return;
    const required = nextStep(status(next).state, next.desiredState);
    if (running.step.kind !== "call" || running.step.call === "shutdown") return;
    if (running.step.call === "wait" || required.kind !== "call" || required.call !== running.step.call) {
      running.abort.abort(new Error("the task changed"));
    }
  }

  /**
   * Applies the policy labels and the stack's names, and reports the labels' revision. It does not wait for the current
   * step, which may take minutes, or may be waiting for these labels.
   */
  async #relabel(): Promise<void> {
    const { clock, log, report } = this.#options;
    const { signal } = this.#closing;
    while (this.controller.relabel && !signal.aborted && !isTerminal(status(this.#task).state)) {
      const revision = policyRevision(this.#task.serviceAnnotations);
      try {
        await this.controller.relabel(this.#task);
      } catch (error) {
        log.error("failed to apply a task's network policy; retrying", {
          task: this.#task.id,
          error: messageOf(error),
        });
        await sleep(clock, RETRY_MS, signal).catch(() => {});
        continue;
      }
      const isCurrent = revision === policyRevision(this.#task.serviceAnnotations);
      if (signal.aborted || !isCurrent || revision === status(this.#task).policyRevision) return;
      this.#task = { ...this.#task, status: { ...status(this.#task), policyRevision: revision } };
      return report(this.#task);
    }
  }

  /**
   * Adds the mounts to the status. If that fails, the managers assume that every mount holds data. A socket stays as it
   * was first reported, since it may be absent for a moment.
   */
  async #inspectMounts(): Promise<void> {
    try {
      const found = await this.controller.mounts?.();
      if (!found) return;
      const mounts = { ...found, specialFiles: (status(this.#task).mounts ?? found).specialFiles };
      this.#task = { ...this.#task, status: { ...status(this.#task), mounts } };
      await this.controller.update(this.#task);
    } catch (error) {
      this.#options.log.warn("failed to inspect a task's mounts", { task: this.#task.id, error: messageOf(error) });
    }
  }

  /** Reports what is missing from the status of a task that Docker or an older Skein prepared. */
  async #completeStatus(): Promise<void> {
    const { state, mounts, timestamp, startedAt = timestamp } = status(this.#task);
    if (!this.controller.mounts || state < TaskState.READY || isTerminal(state)) return;
    if (!mounts && state >= TaskState.STARTING)
      this.#task = { ...this.#task, status: { ...status(this.#task), startedAt } };
    await this.#inspectMounts();
    const found = status(this.#task).mounts;
    const isNew = found && !(mounts && equals(MountStatusSchema, mounts, found));
    if (isNew && !this.#closing.signal.aborted) this.#options.report(this.#task);
  }

  /** Reports on which of its successor's ports the task does not listen, for as long as it has a successor. */
  #reportClosedPorts(): void {
    const { clock, report } = this.#options;
    const { successorPorts } = this.#task;
    const before = status(this.#task);
    this.#stopPortPoll?.();
    this.#stopPortPoll = undefined;
    if (before.state !== TaskState.RUNNING || this.#closing.signal.aborted) return;
    if (successorPorts.length > 0) this.#stopPortPoll = clock.after(PORT_POLL_MS, () => this.#reportClosedPorts());
    const closedPorts = this.controller.closedPorts?.(successorPorts) ?? [];
    if (isDeepStrictEqual(closedPorts, before.closedPorts)) return;
    this.#task = { ...this.#task, status: { ...before, closedPorts } };
    report(this.#task);
  }

  /** Stops driving the task and leaves it as it is, for agent shutdown. */
  async stop(): Promise<void> {
    this.#closing.abort(new Error("the agent is stopping"));
    this.#stopPortPoll?.();
    this.#changed.resolve();
    await this.#loop;
  }

  /** Stops an unassigned task, removes its resources and closes the controller. Throws on failure. */
  async remove(signal: AbortSignal, options: { volumes: boolean }): Promise<void> {
    this.#stoppingSince ??= this.#options.clock.steady();
    await this.stop();
    if (!isTerminal(status(this.#task).state)) await this.controller.shutdown(signal);
    this.#removed = true;
    await this.controller.remove(signal, options);
    await this.controller.close();
  }

  async #run(): Promise<void> {
    const { log } = this.#options;
    // Let the constructor finish, so that a report sees a fully initialized runner.
    await Promise.resolve();
    while (!this.#closing.signal.aborted) {
      try {
        await this.#tick();
      } catch (error) {
        log.error("failed to advance a task; retrying", { task: this.#task.id, error });
        await this.#pause(RETRY_MS);
      }
    }
  }

  async #tick(): Promise<void> {
    this.#changed = Promise.withResolvers();
    if (this.#stale) {
      this.#stale = false;
      await this.controller.update(this.#task);
    }
    const task = this.#task;
    const step = nextStep(status(task).state, task.desiredState);
    if (step.kind === "rest" && task.desiredState >= TaskState.SHUTDOWN && this.controller.isRunning?.()) {
      // The task was reported as terminal but its process still runs. It would block its slot until the managers delete
      // the task.
      await this.#call({ kind: "call", call: "shutdown", to: TaskState.SHUTDOWN, message: "shutdown" });
      return await this.#pause(RETRY_MS);
    }
    if (step.kind === "rest") {
      // Another update may have arrived while the controller was handling the last one.
      if (!this.#stale && !this.#closing.signal.aborted) await this.#changed.promise;
      return;
    }
    // Nothing is awaited between this check and the state STARTING, so two tasks cannot both pass it.
    const isStart = step.kind === "advance" && step.to === TaskState.STARTING;
    const blocker = isStart ? this.#options.startBlocker?.(task) : undefined;
    this.#blocked = blocker !== undefined;
    if (blocker !== undefined) {
      if (blocker !== "") this.#settle(step, { kind: "retry", error: blocker });
      return await this.#pause(RETRY_MS);
    }
    const outcome: Outcome = step.kind === "advance" ? { kind: "done" } : await this.#call(step);
    this.#settle(step, outcome);
    if (outcome.kind === "retry" || outcome.kind === "held") await this.#pause(RETRY_MS);
  }

  #settle(step: TaskStep, outcome: Outcome): void {
    const { clock, log, report } = this.#options;
    const before = status(this.#task);
    const after = settle(before, step, outcome, { nowMs: clock.now(), runtime: this.controller.status() });
    if (after === before) return;
    const next: Task = { ...this.#task, status: after };
    this.#task = next;
    log.debug("task state changed", { task: next.id, from: before.state, to: after.state, err: after.err });
    report(next);
  }

  async #call(step: TaskStep & { kind: "call" }): Promise<Outcome> {
    const abort = new AbortController();
    const signal = AbortSignal.any([abort.signal, this.#closing.signal]);
    this.#running = { step, abort };
    if (step.call === "shutdown") this.#stoppingSince ??= this.#options.clock.steady();
    try {
      if (step.call === "prepare" || step.call === "start") {
        await this.#options.dependenciesKnown(signal);
        const hold = await this.#checkStart(step.call, signal);
        if (hold !== undefined) return { kind: "held", error: hold };
      }
      const result = await (step.call === "start"
        ? this.controller.start(
            signal,
            (result) => this.#setFailingCheck(result),
            () => this.#task.awaitedPorts,
          )
        : this.controller[step.call](signal, (ending) => this.#setEnding(ending)));
      if (step.call === "prepare") {
        await orAbort(this.#inspectMounts(), signal);
        // Another server is found only once the container exists. The task must wait before STARTING, or it would count
        // as having run beside that server.
        const { writerCheck, startCheck } = this.#task;
        const hold = writerCheck || startCheck?.isFirstStart ? await this.#checkStart(step.call, signal) : undefined;
        if (hold !== undefined) return { kind: "held", error: hold };
      }
      return { kind: result === "completed" ? result : "done" };
    } catch (error) {
      if (error instanceof TaskRetry) return { kind: "retry", error: error.message };
      if (error instanceof TaskFailed) return { kind: "failed", error: error.message, exitCode: error.exitCode };
      if (signal.aborted) return { kind: "cancelled" };
      return { kind: "failed", error: messageOf(error) };
    } finally {
      this.#running = undefined;
    }
  }

  #setFailingCheck(failingCheck: string): void {
    const before = status(this.#task);
    if (before.state !== TaskState.STARTING || before.failingCheck === failingCheck) return;
    this.#task = { ...this.#task, status: { ...before, failingCheck } };
    this.#options.report(this.#task);
  }

  #setDatabase(database: DatabaseStatus): void {
    const before = status(this.#task);
    if (!before.mounts || this.#closing.signal.aborted) return;
    this.#task = { ...this.#task, status: { ...before, mounts: { ...before.mounts, database } } };
    this.#options.report(this.#task);
  }

  #setEnding(ending: boolean): void {
    const before = status(this.#task);
    if (before.state !== TaskState.RUNNING || before.ending === ending) return;
    this.#task = { ...this.#task, status: { ...before, ending } };
    this.#options.report(this.#task);
  }

  /**
   * Runs the controller's check before a start, and returns why the task must wait, if it must. The end of a wait is
   * reported immediately, because the step that follows may take minutes.
   */
  async #checkStart(call: "prepare" | "start", signal: AbortSignal): Promise<string | undefined> {
    const verdict = this.controller.checkStart && (await orAbort(this.controller.checkStart(call), signal));
    if (verdict && "hold" in verdict) return verdict.hold;
    const before = status(this.#task);
    const accepted = call === "start" ? verdict : undefined;
    accepted?.accept();
    if (before.held || accepted?.warning) {
      const timestamp = timestampFromMs(this.#options.clock.now());
      const start = accepted && { warning: accepted.warning, startedAt: timestamp };
      this.#task = { ...this.#task, status: { ...before, held: false, err: "", timestamp, ...start } };
      this.#options.report(this.#task);
    }
    return undefined;
  }

  /** Sleeps, but wakes early if the task changes. */
  async #pause(ms: number): Promise<void> {
    const woken = new AbortController();
    const waiting = sleep(this.#options.clock, ms, AbortSignal.any([woken.signal, this.#closing.signal]));
    await Promise.race([waiting.catch(() => {}), this.#changed.promise]);
    woken.abort();
  }
}

function status(task: Task): TaskStatus {
  return task.status ?? create(TaskStatusSchema);
}

/**
 * Whether two versions of a task are equal apart from metadata and status. It compares the encoded bytes first, which
 * is much faster. That matters because every task is resent after a leader change.
 */
function sameTask(a: Task, b: Task): boolean {
  if (a.desiredState !== b.desiredState) return false;
  const stableA = stable(a);
  const stableB = stable(b);
  if (Buffer.compare(toBinary(TaskSchema, stableA), toBinary(TaskSchema, stableB)) === 0) return true;
  return equals(TaskSchema, stableA, stableB);
}

/** The task without the fields that its controller ignores: metadata and status. */
function stable(task: Task): Task {
  return { ...task, meta: undefined, status: undefined };
}
