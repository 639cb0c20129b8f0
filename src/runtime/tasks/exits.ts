/**
 * Delivers process exits from containerd's event stream to their waiters. The stream breaks when containerd restarts,
 * so missed exits are queried after it reconnects.
 */
import { fromBinary } from "@bufbuild/protobuf";
import { type Timestamp, timestampDate } from "@bufbuild/protobuf/wkt";
import { TaskExitSchema, TaskOOMSchema } from "#proto/containerd/events/task_pb.js";
import { type Process, Status } from "#proto/containerd/v1/types/task_pb.js";
import { type Clock, sleep, systemClock } from "../../base/time/clock.ts";
import { errnoOf, messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Containerd } from "../containerd/client.ts";
import { ifFound } from "../containerd/errors.ts";
import type { ExitStatus } from "../types.ts";

export interface RawExit {
  readonly exitCode: number;
  readonly exitedAt: string;
}

interface Waiter {
  readonly id: string;
  readonly execId: string;
  readonly exit: PromiseWithResolvers<RawExit>;
  /** The process's pid, or 0 until it has started. */
  pid: number;
  /** Exit events that arrived before the pid was known. */
  readonly early: { readonly pid: number; readonly exit: RawExit }[];
}

const keyOf = (id: string, execId: string): string => `${id}/${execId || id}`;

export const isoOf = (time: Timestamp | undefined): string => (time ? timestampDate(time) : new Date()).toISOString();

/** An exit whose status is unknown. */
const lost = (): RawExit => ({ exitCode: 255, exitedAt: new Date().toISOString() });

/** The interval of polling for processes that exited without an event. */
const POLL_INTERVAL_MS = 2_000;

/** How long an exit event may lag behind containerd's removal of the process. */
const EVENT_GRACE_MS = 1_000;
const CALL_TIMEOUT_MS = 10_000;

function processExists(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch (error) {
    return errnoOf(error) !== "ESRCH";
  }
}

export class Exits {
  #containerd: Containerd;
  #log: Logger;
  #clock: Clock;
  #waiters = new Map<string, Waiter>();
  #oom = new Set<string>();
  #oomListeners = new Map<string, () => void>();
  #abort = new AbortController();
  #cancelPoll: () => void;
  /** Waiters whose process was gone at the previous poll. */
  #gone = new Set<Waiter>();
  #stopped: Map<string, Process>;

  /** `stopped` has the tasks that containerd may have deleted when it started. */
  constructor(containerd: Containerd, log: Logger, clock: Clock = systemClock, stopped = new Map<string, Process>()) {
    this.#stopped = stopped;
    this.#containerd = containerd;
    this.#log = log;
    this.#clock = clock;
    this.#cancelPoll = clock.every(POLL_INTERVAL_MS, () => this.#poll());
    void this.#follow();
  }

  /**
   * Returns a promise of a process's exit. It must be called before the process is started, because the exit event may
   * arrive before the start returns.
   */
  expect(id: string, execId = ""): Promise<RawExit> {
    const key = keyOf(id, execId);
    const known = this.#waiters.get(key);
    if (known) return known.exit.promise;
    if (!execId) this.#oom.delete(id);
    const exit = Promise.withResolvers<RawExit>();
    this.#waiters.set(key, { id, execId, exit, pid: 0, early: [] });
    return exit.promise;
  }

  /**
   * Records the awaited process's pid. Exits with other pids are ignored: containerd reports a dead shim's exit late,
   * possibly after the container has been restarted.
   */
  started(id: string, execId: string, pid: number): void {
    const waiter = this.#waiters.get(keyOf(id, execId));
    if (!waiter) return;
    waiter.pid = pid;
    const earlyExit = waiter.early.find((exit) => exit.pid === pid);
    if (earlyExit) this.settle(id, execId, earlyExit.exit);
  }

  /** Stops waiting for a process, for example because it failed to start. */
  forget(id: string, execId = ""): void {
    this.#waiters.delete(keyOf(id, execId));
  }

  settle(id: string, execId: string, exit: RawExit): void {
    const key = keyOf(id, execId);
    this.#waiters.get(key)?.exit.resolve(exit);
    this.#waiters.delete(key);
    if (execId) return;
    this.#stopped.delete(id);
    this.#oomListeners.delete(id);
  }

  /** Returns the container's task if it exited while containerd was down, and the exit has not been delivered yet. */
  stoppedTask(id: string): Process | undefined {
    return this.#stopped.get(id);
  }

  /** Forgets a container that has been removed. */
  drop(id: string): void {
    this.#oom.delete(id);
    this.#oomListeners.delete(id);
    this.#stopped.delete(id);
  }

  /** Sets the listener for OOM kills in a container, until it exits. */
  onOomKill(id: string, listener: () => void): void {
    if (this.#waiters.has(keyOf(id, ""))) this.#oomListeners.set(id, listener);
  }

  wasOomKilled(id: string): boolean {
    return this.#oom.has(id);
  }

  dispose(): void {
    this.#cancelPoll();
    this.#abort.abort();
  }

  async #follow(): Promise<void> {
    const { signal } = this.#abort;
    const filters = ["/tasks/exit", "/tasks/oom"].map(
      (topic) => `namespace==${JSON.stringify(this.#containerd.namespace)},topic==${JSON.stringify(topic)}`,
    );
    for (;;) {
      try {
        const stream = this.#containerd.events.subscribe({ filters }, this.#containerd.call({ signal }));
        const check = this.#clock.after(200, () => void this.#catchUp());
        try {
          for await (const envelope of stream) if (envelope.event) this.#onEvent(envelope.topic, envelope.event.value);
        } finally {
          check();
        }
      } catch (error) {
        if (signal.aborted) return;
        this.#log.warn("containerd's event stream was interrupted; reconnecting", { error: messageOf(error) });
      }
      if (signal.aborted) return;
      await sleep(this.#clock, 100, signal).catch(() => {});
    }
  }

  #onEvent(topic: string, bytes: Uint8Array): void {
    if (topic === "/tasks/oom") {
      const { containerId } = fromBinary(TaskOOMSchema, bytes);
      this.#oom.add(containerId);
      this.#oomListeners.get(containerId)?.();
      return;
    }
    const event = fromBinary(TaskExitSchema, bytes);
    const execId = event.id === event.containerId ? "" : event.id;
    const waiter = this.#waiters.get(keyOf(event.containerId, execId));
    if (!waiter) return;
    const exit = { exitCode: event.exitStatus, exitedAt: isoOf(event.exitedAt) };
    if (waiter.pid === 0) waiter.early.push({ pid: event.pid, exit });
    else if (waiter.pid === event.pid || event.pid === 0) this.settle(event.containerId, execId, exit);
    else
      this.#log.info("ignoring a late exit event of an earlier process", {
        container: event.containerId,
        pid: event.pid,
      });
  }

  /**
   * Queries processes that have been gone for two polls. An exit event can be lost if it precedes the subscription, or
   * if containerd is down for so long that the shim stops retrying.
   */
  #poll(): void {
    const gone = [...this.#waiters.values()].filter(({ pid }) => pid !== 0 && !processExists(pid));
    const late = gone.filter((waiter) => this.#gone.has(waiter));
    this.#gone = new Set(gone.filter((waiter) => !late.includes(waiter)));
    for (const waiter of late) void this.#query(waiter);
  }

  /** Queries every awaited process, because its exit event may have been sent while the stream was down. */
  async #catchUp(): Promise<void> {
    await Promise.all([...this.#waiters.values()].map((waiter) => this.#query(waiter)));
  }

  async #query(waiter: Waiter): Promise<void> {
    const { id, execId, pid } = waiter;
    const call = this.#containerd.call({ timeoutMs: CALL_TIMEOUT_MS });
    try {
      const found = await ifFound(this.#containerd.tasks.get({ containerId: id, execId }, call));
      const stopped = this.#stopped.get(id);
      const process = found?.process ?? (!execId && stopped?.pid === pid ? stopped : undefined);
      if (process?.status === Status.STOPPED) {
        this.settle(id, execId, { exitCode: process.exitStatus, exitedAt: isoOf(process.exitedAt) });
      } else if (!process && pid !== 0) {
        // containerd has deleted the process. If that just happened, the exit event is still in flight.
        await sleep(this.#clock, EVENT_GRACE_MS, this.#abort.signal);
        if (this.#waiters.get(keyOf(id, execId)) === waiter) this.settle(id, execId, lost());
      }
    } catch (error) {
      this.#log.debug("failed to query a process", { container: id, error: messageOf(error) });
    }
  }
}

/** Builds the exit status of a process; code 255 if it is unknown. */
export function exitStatus(raw: RawExit | undefined, oomKilled: boolean): ExitStatus {
  return { ...(raw ?? lost()), oomKilled };
}
