/** Health checks: runs a probe in the container periodically and derives the health status by Docker's rules. */
import type { Clock } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { ContainerConfig } from "../request-schemas.ts";
import { rfc3339Nano } from "../time.ts";

export type HealthStatus = "starting" | "healthy" | "unhealthy";
type Check = NonNullable<ContainerConfig["Healthcheck"]>;

const MS = 1e-6;
const defaults = { interval: 30_000, timeout: 30_000, startInterval: 5_000, retries: 3 };
const MAX_RESULTS = 5;
/**
 * Timeout for starting a probe, as in Docker. This time is the engine's and does not count toward the check's timeout.
 */
const START_TIMEOUT_MS = 30_000;

export interface ProbeResult {
  readonly Start: string;
  readonly End: string;
  readonly ExitCode: number;
  readonly Output: string;
}

export interface Health {
  readonly status: HealthStatus;
  readonly failingStreak: number;
  readonly log: readonly ProbeResult[];
}

/** The probe's arguments, or undefined if there is no probe ("NONE" disables the image's). */
export function probeCommand(
  check: ContainerConfig["Healthcheck"],
  shell: readonly string[] | undefined,
): string[] | undefined {
  const [kind, ...rest] = check?.Test ?? [];
  if (kind === "CMD") return rest;
  if (kind === "CMD-SHELL") return [...(shell?.length ? shell : ["/bin/sh", "-c"]), rest[0] ?? ""];
  return undefined;
}

/** The health after a probe. Failures within the start period do not count unless a probe has succeeded before. */
export function applyProbeResult(health: Health, result: ProbeResult, retries: number, inStartPeriod: boolean): Health {
  const log = [...health.log, result].slice(-MAX_RESULTS);
  if (result.ExitCode === 0) return { status: "healthy", failingStreak: 0, log };
  if (health.status === "starting" && inStartPeriod) return { ...health, log };
  const failingStreak = health.failingStreak + 1;
  return { status: failingStreak >= retries ? "unhealthy" : health.status, failingStreak, log };
}

/** Callbacks through which a running probe reports progress. */
export interface ProbeProgress {
  /** The probe's process has started. `isRunning` reports whether it still exists. */
  onStart(isRunning: () => boolean): void;
  /** Receives all of the probe's output so far. */
  onOutput(output: string): void;
}

export interface HealthMonitorOptions {
  readonly containerId: string;
  readonly check: Check;
  readonly clock: Clock;
  /** Runs the probe; rejects when it could not be run or took longer than the timeout (the signal aborts then). */
  readonly probe: (signal: AbortSignal, progress: ProbeProgress) => Promise<{ exitCode: number; output: string }>;
  /**
   * Number of times the container was unfrozen; undefined while it is frozen. No probe starts while it is frozen, and a
   * probe that overlaps a freeze is discarded.
   */
  readonly thaws: () => number | undefined;
  readonly onChange: (status: HealthStatus) => void;
}

export class HealthMonitor {
  readonly #options: HealthMonitorOptions;
  readonly #startedAt: number;
  #health: Health = { status: "starting", failingStreak: 0, log: [] };
  #cancel: () => void = () => {};
  #stopped = false;

  constructor(options: HealthMonitorOptions) {
    this.#options = options;
    this.#startedAt = options.clock.steady();
    this.#schedule();
  }

  get status(): HealthStatus {
    return this.#health.status;
  }

  /** State.Health of inspect. */
  document(): { Status: HealthStatus; FailingStreak: number; Log: readonly ProbeResult[] } {
    return { Status: this.#health.status, FailingStreak: this.#health.failingStreak, Log: this.#health.log };
  }

  #inStartPeriod(): boolean {
    return this.#options.clock.steady() - this.#startedAt < this.#options.check.StartPeriod * MS;
  }

  #schedule(): void {
    const { check, clock } = this.#options;
    const interval = check.Interval * MS || defaults.interval;
    const quick = this.#health.status === "starting" && this.#inStartPeriod();
    const delay = quick ? Math.min(interval, check.StartInterval * MS || defaults.startInterval) : interval;
    this.#cancel = clock.after(delay, () => void this.#round());
  }

  async #round(): Promise<void> {
    const { check, clock, containerId, probe, thaws } = this.#options;
    const thawed = thaws();
    if (thawed === undefined) return this.#schedule();
    const timeout = check.Timeout * MS || defaults.timeout;
    const abort = new AbortController();
    const began = clock.now();
    const inStartPeriod = this.#inStartPeriod();
    let timeoutMessage = `timed out starting health check for container ${containerId}`;
    let timer = clock.after(START_TIMEOUT_MS, () => abort.abort());
    this.#cancel = () => {
      timer();
      abort.abort();
    };
    let exitCode = -1;
    let output = "";
    const progress: ProbeProgress = {
      onStart: (isRunning) => {
        timeoutMessage = `Health check exceeded timeout (${timeout >= 1000 ? `${timeout / 1000}s` : `${timeout}ms`})`;
        timer();
        // Do not fail a probe that has exited just because containerd reports the exit late.
        timer = clock.after(timeout, () => isRunning() && abort.abort());
      },
      onOutput: (soFar) => {
        output = soFar;
      },
    };
    try {
      const result = await Promise.race([probe(abort.signal, progress), aborted(abort.signal)]);
      ({ exitCode, output } = result);
    } catch (error) {
      output = abort.signal.aborted ? `${timeoutMessage}${output && `: ${output}`}` : messageOf(error);
    } finally {
      timer();
    }
    if (this.#stopped) return;
    if (thaws() !== thawed) return this.#schedule();
    const result: ProbeResult = {
      Start: rfc3339Nano(began),
      End: rfc3339Nano(clock.now()),
      ExitCode: exitCode,
      Output: output,
    };
    const before = this.#health.status;
    this.#health = applyProbeResult(this.#health, result, check.Retries || defaults.retries, inStartPeriod);
    if (this.#health.status !== before) this.#options.onChange(this.#health.status);
    this.#schedule();
  }

  stop(): void {
    this.#stopped = true;
    this.#cancel();
  }
}

function aborted(signal: AbortSignal): Promise<never> {
  return new Promise((_, reject) => {
    signal.addEventListener("abort", () => reject(new Error("timed out")), { once: true });
  });
}
