/**
 * A container in memory: its record, and while it runs its process, its listeners and its timers.
 *
 * What it is (`record.state`) changes under its lock alone. What users want of it (`record.manuallyStopped`, `removal`,
 * `restarts`) is said at once, without waiting for the lock, so that whoever holds it can ask.
 */
import { type Deferred, Emitter } from "../../base/async.ts";
import type { OutputChunk, StartedProcess } from "../../runtime/types.ts";
import type { LoggedRun } from "../logs/follow-notifier.ts";
import type { LogWriteBuffer } from "../logs/write-buffer.ts";
import type { ContainerLog } from "../logs/log.ts";
import type { ExecConfig } from "../request-schemas.ts";
import { parseRfc3339 } from "../time.ts";
import type { ContainerStatus } from "../types.ts";
import type { Backpressure } from "./io/backpressure.ts";
import type { HealthMonitor } from "./lifecycle/health.ts";
import type { ContainerRecord } from "./record.ts";
import { isUp } from "./lifecycle/states.ts";

/** One run of the process, from its start to the end of its output. */
export interface ContainerRun {
  readonly process: StartedProcess;
  /** Resolves when the exit has been dealt with: state saved, network gone. */
  readonly over: Deferred<void>;
  /** Holds the process up for slow readers. */
  readonly flow: Backpressure;
  readonly intake: LogWriteBuffer;
  /** Its part of the log, which ends before the run is over. */
  readonly logged: LoggedRun;
}

/** A run is over, also one that the restart policy follows up; or the container is gone. */
export interface ContainerExit {
  readonly what: "exit" | "removed";
  readonly exitCode: number;
}

export interface Exec {
  readonly id: string;
  readonly config: ExecConfig;
  /** "running" from the moment that somebody starts it: it is started once. */
  state: "created" | "running" | "exited";
  process: StartedProcess | undefined;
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
  /** Output of every run: what attached clients listen to. */
  readonly output = new Emitter<OutputChunk>();
  /** A run began, or is over (also one that failed to begin). */
  readonly runs = new Emitter<"begin" | "end">();
  /** What `docker wait` waits for. */
  readonly ends = new Emitter<ContainerExit>();
  run: ContainerRun | undefined;
  health: HealthMonitor | undefined;
  cancelRestart: (() => void) | undefined;
  /** Its volumes are mounted for it, or are being mounted: nobody else's end unmounts them. */
  holdsVolumes = false;
  /** So many copies of files have them mounted, whether it runs or not. */
  copies = 0;
  /** Copies into it that are under way. One may outlast the run in which it began. */
  readonly writes = new Set<Promise<unknown>>();
  /** A start waits for those. */
  awaitsWrites = false;
  /** A commit has frozen it, which its state does not tell. */
  isStill = false;
  /** How often it was frozen and has gone on. */
  thaws = 0;
  /** Somebody removes it: nothing starts it any more. */
  removal = false;
  /** So many `docker restart`s are going to start it again: its end is not the end of a --rm container. */
  restarts = 0;
  /** What its files in /etc were given last: the rest of them is somebody's own. */
  etc: EtcTexts | undefined;
  /** Terminal size asked for before or during a run. */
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

  /** When it was made, in milliseconds. */
  get created(): number {
    const created = this.#created ?? parseRfc3339(this.record.created) ?? 0;
    this.#created = created;
    return created;
  }

  get frozen(): boolean {
    return this.isStill || this.record.state.status === "paused";
  }

  get up(): boolean {
    return isUp(this.record.state.status);
  }

  status(): ContainerStatus {
    const { state, config, id, name } = this.record;
    return {
      id,
      name,
      status: state.status,
      pid: state.pid,
      exitCode: state.exitCode,
      oomKilled: state.oomKilled,
      error: state.error,
      health: this.health?.status,
      startedAt: state.startedAt,
      finishedAt: state.finishedAt,
      labels: config.Labels,
    };
  }
}
