/**
 * The in-memory state of a container: its record and, while it runs, its process, listeners and timers.
 *
 * The actual state (`record.state`) changes only under the container's lock. The desired state
 * (`record.manuallyStopped`, `removal`, `restarts`) is set without the lock, so that the operation that holds the lock
 * can see it.
 */
import { Emitter } from "../../base/async.ts";
import type { OutputChunk, StartedProcess } from "../../runtime/types.ts";
import type { LoggedRun } from "../logs/follow-notifier.ts";
import type { LogWriteBuffer } from "../logs/write-buffer.ts";
import type { ContainerLog } from "../logs/log.ts";
import type { ExecConfig } from "../request-schemas.ts";
import { parseRfc3339 } from "../time.ts";
import type { ContainerStatus } from "../types.ts";
import type { Backpressure } from "../logs/backpressure.ts";
import type { HealthMonitor } from "./container-health.ts";
import type { ContainerRecord } from "./container-record.ts";
import { isRunningOrPaused } from "./container-states.ts";

/** One run of the process, from its start to the end of its output. */
export interface ContainerRun {
  readonly process: StartedProcess;
  /** Resolves when the exit has been handled: the state is saved and the networks are released. */
  readonly over: PromiseWithResolvers<void>;
  /** Applies backpressure to the process when a reader is slow. */
  readonly backpressure: Backpressure;
  readonly logBuffer: LogWriteBuffer;
  /** This run's section of the log. It ends before `over` resolves. */
  readonly logged: LoggedRun;
  /** The OOM kills that this daemon has seen during the run, and the monotonic time of the last. */
  oomKills?: { readonly count: number; readonly lastAt: number };
}

/** Emitted when a run exits, even if the restart policy restarts it, and when the container is removed. */
export interface ContainerExit {
  readonly what: "exit" | "removed";
  readonly exitCode: number;
}

export interface Exec {
  readonly id: string;
  readonly config: ExecConfig;
  /** Becomes "running" as soon as a client starts it, so that it starts only once. */
  state: "created" | "running" | "exited";
  /** Only while it runs. */
  process?: StartedProcess | undefined;
  /** 0 until its process has started. */
  pid: number;
  /** The monotonic time at which the exec was created or, once it has exited, at which it exited. */
  changedAt: number;
  exitCode: number | null;
  size: { width: number; height: number } | undefined;
}

export interface EtcTexts {
  readonly hosts: string;
  readonly resolvConf: string;
}

export class Container {
  record: ContainerRecord;
  readonly log: ContainerLog;
  /** The output of every run, for attached clients. */
  readonly output = new Emitter<OutputChunk>();
  /** Emits when a run begins or ends. A failed start also emits "end". */
  readonly runs = new Emitter<"begin" | "end">();
  /** What `docker wait` waits for. */
  readonly ends = new Emitter<ContainerExit>();
  run: ContainerRun | undefined;
  health: HealthMonitor | undefined;
  cancelRestart: (() => void) | undefined;
  /** The container's volumes are mounted or being mounted, so another container's exit must not unmount them. */
  holdsVolumes = false;
  /** Set while plugins unmount the container's volumes. `docker wait` returns only after that. */
  unmounting: Promise<unknown> | undefined;
  /** Number of file copies in progress that need its volumes mounted, whether it runs or not. */
  copies = 0;
  /** Copies into the container that are in progress. A copy may outlast the run in which it began. */
  readonly writes = new Set<Promise<unknown>>();
  /** A start is waiting for `writes`. */
  awaitsWrites = false;
  /** The runtime is starting its process, which `record.state` does not show yet. */
  isLaunching = false;
  /** A commit has frozen the container, which `record.state` does not show. */
  isFrozenForCommit = false;
  /** Number of times that it has been unfrozen. */
  thaws = 0;
  /** A removal is in progress, so it must not be started. */
  removal = false;
  /** The swarm has stopped it, so its exit is no failure of its task. */
  isTaskShutdown = false;
  /** Number of `docker restart` calls in progress. While there is one, an exit does not remove a --rm container. */
  restarts = 0;
  /** The content that the engine last wrote to its /etc files. Anything else in them was added by the user. */
  etc: EtcTexts | undefined;
  /** The terminal size requested before or during a run. */
  size: { width: number; height: number } | undefined;
  readonly execs = new Map<string, Exec>();

  #created: number | undefined;

  constructor(record: ContainerRecord, log: ContainerLog) {
    this.record = record;
    this.log = log;
  }

  get id(): string {
    return this.record.id;
  }

  get name(): string {
    return this.record.name;
  }

  /** Creation time in milliseconds since the epoch. */
  get created(): number {
    const created = this.#created ?? parseRfc3339(this.record.created) ?? 0;
    this.#created = created;
    return created;
  }

  get frozen(): boolean {
    return this.isFrozenForCommit || this.record.state.status === "paused";
  }

  get up(): boolean {
    return isRunningOrPaused(this.record.state.status);
  }

  status(): ContainerStatus {
    const { state, config, id, name } = this.record;
    const probe = this.health?.document().Log.at(-1);
    return {
      id,
      name,
      status: state.status,
      restartRequested: this.restarts > 0,
      ...(this.unmounting && { isUnmounting: true }),
      pid: state.pid,
      exitCode: state.exitCode,
      oomKilled: state.oomKilled,
      error: state.error,
      health: this.health?.status,
      lastProbe: probe && { exitCode: probe.ExitCode, output: probe.Output },
      startedAt: state.startedAt,
      finishedAt: state.finishedAt,
      labels: config.Labels,
    };
  }
}
