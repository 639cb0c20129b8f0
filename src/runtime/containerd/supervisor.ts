/**
 * Supervises the managed containerd with `base/process/process-supervisor.ts`. After a daemon crash, containerd is
 * adopted if its pid file is valid and its socket responds. Shims, and therefore containers, keep running across all
 * restarts.
 */
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import type { Process } from "#proto/containerd/v1/types/task_pb.js";
import { ProcessSupervisor, terminateThenKill, type Launched } from "../../base/process/process-supervisor.ts";
import { type Clock, sleep, systemClock } from "../../base/time/clock.ts";
import { errnoOf, unavailable } from "../../base/errors.ts";
import { isSameFile, readFileIfAny } from "../../base/storage/file.ts";
import { grpcMessageOf } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { type ProcessRef, processRef } from "../../base/process/process.ts";
import { bundledProgram, fileIdentity } from "../../base/process/programs.ts";
import { PrivateCopy } from "../private-copy.ts";
import { SHIM_PROGRAM, shims } from "../tasks/shims.ts";
import { type Containerd, SNAPSHOTTER } from "./client.ts";
import { containerdConfig, containerdEnvironment, type ContainerdPaths } from "./config.ts";
import { stoppedTasks } from "./stopped-tasks.ts";
import { checkShims, installedVersion, Upgrades } from "./upgrades.ts";

/**
 * On a busy host right after boot, startup can take half a minute. A shorter timeout would kill containerd on every
 * attempt.
 */
const READY_TIMEOUT = 120_000;
const STOP_TIMEOUT = 10_000;
/** The longest that a container's start waits for containerd's restart after an upgrade. */
const UPGRADE_WAIT_MS = 60_000;

export class Supervisor implements AsyncDisposable {
  #paths: ContainerdPaths;
  #client: Containerd;
  #log: Logger;
  #clock: Clock;
  #daemon: ProcessSupervisor;
  #program: PrivateCopy;
  #upgrades: Upgrades | undefined;
  /** The identity of the file that containerd was started from. */
  #binary: string | undefined;
  #version = "";
  /** Called when containerd responds again after a crash or an upgrade. */
  onRestart: (() => void) | undefined;
  /**
   * The tasks that had already exited when containerd was started, by container ID. `Exits` removes each entry once it
   * has reported the exit.
   */
  readonly stopped = new Map<string, Process>();

  constructor(paths: ContainerdPaths, client: Containerd, log: Logger, clock: Clock = systemClock) {
    this.#paths = paths;
    this.#client = client;
    this.#log = log;
    this.#clock = clock;
    this.#program = new PrivateCopy(paths.programs, ["containerd", SHIM_PROGRAM], log, clock);
    this.#daemon = new ProcessSupervisor({
      name: "containerd",
      stopTimeoutMs: STOP_TIMEOUT,
      clock,
      log,
      start: (signal) => this.#launch(signal),
      restarted: () => this.onRestart?.(),
    });
  }

  get pid(): number {
    return this.#daemon.pid ?? 0;
  }

  /** Adopts or starts containerd, and resolves when it responds. */
  async start(signal?: AbortSignal): Promise<void> {
    await this.#adoptOrStart(signal);
    this.#upgrades = new Upgrades({
      running: () => (this.#daemon.pid === undefined ? undefined : { binary: this.#binary, version: this.#version }),
      installed: () => fileIdentity(this.#program.path()),
      installedVersion: () => installedVersion(this.#program.path() ?? "containerd"),
      restart: () => this.#daemon.restart(),
      clock: this.#clock,
      log: this.#log,
    });
  }

  /** Waits for a pending upgrade of containerd. Call it before a shim is started. */
  async upToDate(): Promise<void> {
    const pending = this.#upgrades?.check();
    if (!pending) return;
    const done = new AbortController();
    await Promise.race([pending, sleep(this.#clock, UPGRADE_WAIT_MS, done.signal).catch(() => {})]);
    done.abort();
  }

  async #adoptOrStart(signal?: AbortSignal): Promise<void> {
    const old = running(this.#paths);
    if (old) {
      if (await this.#responds(3_000)) {
        this.#binary = fileIdentity(`/proc/${old.pid}/exe`);
        this.#daemon.adopt(old);
        return;
      }
      this.#log.warn("containerd is running but does not respond; replacing it", { pid: old.pid });
      await terminateThenKill(old, STOP_TIMEOUT, this.#clock);
    }
    await this.#daemon.start(signal);
  }

  async #launch(signal: AbortSignal): Promise<void> {
    const paths = this.#paths;
    for (const dir of [paths.root, paths.state, dirname(paths.socket), dirname(paths.log)]) {
      mkdirSync(dir, { recursive: true, mode: 0o711 });
    }
    for (const [id, task] of await stoppedTasks(paths.state, this.#client.namespace)) this.stopped.set(id, task);
    signal.throwIfAborted();
    rmSync(paths.socket, { force: true });
    writeFileSync(paths.config, containerdConfig(paths), { mode: 0o600 });
    const binary = this.#program.path() ?? "containerd";
    // In a checkout, the bundled containerd may be a substitute that is older than the running shims.
    if (binary === bundledProgram("containerd")) checkShims(binary, shims(paths.socket, this.#client.namespace));
    this.#binary = fileIdentity(binary);
    const command = [binary, "--config", paths.config];
    const options = { logFile: paths.log, env: containerdEnvironment(binary) };
    const launched = this.#daemon.launch(command, options, ({ pid }) =>
      writeFileSync(paths.pidFile, `${pid}\n`, { mode: 0o600 }),
    );
    await this.#ready(launched, signal);
    this.#log.info("containerd started", { pid: launched.pid });
  }

  async #ready(launched: Launched, signal: AbortSignal): Promise<void> {
    const { socket, log } = this.#paths;
    const deadline = this.#clock.steady() + READY_TIMEOUT;
    // Wait for the socket to exist first, because a refused connection makes the gRPC channel back off.
    while (!existsSync(socket) || !(await this.#responds(1_000))) {
      signal.throwIfAborted();
      const reason = launched.failure;
      if (errnoOf(reason) === "ENOENT") throw unavailable("failed to start containerd: is it installed?");
      if (reason) throw unavailable(`failed to start containerd: ${reason.message}${logTail(log)}`);
      if (this.#clock.steady() > deadline) throw unavailable(`containerd did not respond in time${logTail(log)}`);
      await sleep(this.#clock, 10, signal);
    }
    try {
      await this.#probe();
    } catch (error) {
      throw unavailable(`containerd started without a required plugin: ${grpcMessageOf(error)}${logTail(log)}`);
    }
  }

  async #responds(timeoutMs: number): Promise<boolean> {
    try {
      this.#version = (await this.#client.version.version({}, this.#client.call({ timeoutMs }))).version;
      return true;
    } catch {
      return false;
    }
  }

  /** containerd keeps running when a plugin fails to load, so call every service that Skein needs. */
  async #probe(): Promise<void> {
    const { content, images, leases, snapshots, tasks } = this.#client;
    const call = this.#client.call({ timeoutMs: READY_TIMEOUT });
    const none = ["name==none"];
    const drain = async (stream: AsyncIterable<unknown>) => {
      for await (const _each of stream);
    };
    await Promise.all([
      tasks.list({}, call),
      images.list({ filters: none }, call),
      leases.list({ filters: ["id==none"] }, call),
      drain(content.list({ filters: ["digest==none"] }, call)),
      drain(snapshots.list({ snapshotter: SNAPSHOTTER, filters: none }, call)),
    ]);
  }

  /** Stops containerd; containers keep running under their shims. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#upgrades?.[Symbol.dispose]();
    await this.#daemon.stop();
    rmSync(this.#paths.pidFile, { force: true });
    rmSync(this.#paths.socket, { force: true });
    rmSync(`${this.#paths.socket}.ttrpc`, { force: true });
  }
}

function logTail(log: string): string {
  const lines = (readFileIfAny(log) ?? "").trimEnd().split("\n").slice(-3).join("\n");
  return lines ? `\n${lines}` : "";
}

/**
 * Pids are reused, and other lab hosts run a containerd too, so check that the process uses our configuration file, by
 * any path.
 */
function isContainerd(pid: number, paths: ContainerdPaths): boolean {
  if (pid <= 0) return false;
  try {
    const argv = readFileSync(`/proc/${pid}/cmdline`, "utf8").split("\0");
    const theirs = argv[argv.indexOf("--config") + 1] ?? "";
    return theirs === paths.config || isSameFile(theirs, paths.config);
  } catch {
    return false;
  }
}

function running(paths: ContainerdPaths): ProcessRef | undefined {
  const pid = Number.parseInt(readFileIfAny(paths.pidFile) ?? "", 10);
  return Number.isInteger(pid) && isContainerd(pid, paths) ? processRef(pid) : undefined;
}
