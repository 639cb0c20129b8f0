/**
 * Lifecycle of containers and their init processes on containerd. Execs are in `execs.ts`.
 *
 * - create: writes the container record and snapshot (`stored.ts`) in the background.
 * - start: prepares FIFOs and the spec, then updates the record, creates the task and starts it.
 * - exit: the exit event settles `exit` once the cgroup is empty; the task and FIFOs are deleted in the background (`reaped`).
 */
import { existsSync, mkdirSync } from "node:fs";
import { setImmediate as turn } from "node:timers/promises";
import { Status } from "#proto/containerd/v1/types/task_pb.js";
import { KeyedMutex } from "../../base/async.ts";
import { conflict, messageOf, unavailable } from "../../base/errors.ts";
import { grpcMessageOf } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { bundledDir } from "../../base/process/programs.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { sleep, systemClock } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import { cgroupFiles, readPeakMemory, readUsage } from "../stats.ts";
import { cgroupProcesses, cgroupTrees, oomKills } from "../../kernel/process/cgroup.ts";
import { withCgroupWarmup } from "../../kernel/process/cgroup-migration-warmup.ts";
import type { AppArmor } from "../apparmor.ts";
import { type CgroupLocation, cgroupOf, cgroupsPath } from "../cgroups.ts";
import type { Containerd } from "../containerd/client.ts";
import { ifFound, ignoreNotFound, isTimeout, translate, translateStart } from "../containerd/errors.ts";
import { viewOf } from "../images/view.ts";
import { writeInitFiles } from "../init-files.ts";
import { explainLayerError } from "../layer-storage.ts";
import { type OciRuntime, runtimeNamed } from "../oci.ts";
import type { RuntimeWrapper } from "../oci-wrapper.ts";
import type { SnapshotMount } from "../rootfs.ts";
import { layersOf } from "../rootfs.ts";
import { ociSpec } from "../spec/generate.ts";
import type { OciSpec } from "../spec/oci.ts";
import { withReadOnlyBelow } from "../spec/recursive-readonly.ts";
import { checkBindTargets, checkCommand, checkKernelMounts } from "../start-checks.ts";
import type { ContainerSpec, ExecSpec, ExitStatus, ListedContainer, RootfsSpec, StartedProcess } from "../types.ts";
import { kernelLacksX32 } from "../x32.ts";
import { runcOptions } from "./encode.ts";
import { Execs } from "./execs.ts";
import { type Exits, exitStatus, isoOf } from "./exits.ts";
import { FifoHolder } from "./fifo-holder.ts";
import { isRuntimeMissing, isShimClosed, Orphans, signalAll } from "./orphans.ts";
import { enlargePipe } from "./pipe-size.ts";
import { ShimLimiter } from "./shim-limiter.ts";
import { type Shim, shimAt, shims } from "./shims.ts";
import { SharedMemory } from "./shm.ts";
import { expectEnd, type FifoPaths, makeFifos, START_TIMEOUT_MS, type Stdio, taskIo } from "./stdio.ts";
import { allowExisting, type StoredContainers, userIn } from "./stored.ts";

export interface ContainersOptions {
  readonly run: string;
  /** The path of containerd's socket. */
  readonly socket: string;
  readonly cgroups: CgroupLocation;
  readonly ociRuntimes: () => readonly OciRuntime[];
  readonly wrap: RuntimeWrapper;
  readonly initPath: string | undefined;
  readonly appArmor: AppArmor;
  /** Other engines may have containers in the same containerd. */
  readonly shared: boolean;
  /** Schedules a sweep, because a task or shim may have been left behind. */
  readonly leftBehind: () => void;
}

/** A container with a task. */
interface Live extends StartedProcess {
  readonly io: Stdio;
  /** Settles when the task and FIFOs are deleted and the container can be restarted. */
  readonly reaped: Promise<void>;
}

/**
 * How long to wait for EOF on an exited container's pipes. All its processes die with init, so only a slow shim causes
 * a wait.
 */
const DRAIN_MS = 10_000;
const KILL_GRACE = 10_000;
/** Timeouts of containerd calls. The deadline propagates to the shim, so a stuck shim does not block the caller. */
const CALL_TIMEOUT_MS = 10_000;
const DELETE_TIMEOUT_MS = 60_000;
/** How long daemon shutdown waits for pending cleanup. */
const CLEANUP_TIMEOUT_MS = 3_000;
/** containerd queries shims sequentially and waits 2 s for each unresponsive one. */
const LIST_TIMEOUT_MS = 300_000;
/** Attempts to query an unresponsive shim. containerd waits 2 s for each. */
const MAX_QUERY_ATTEMPTS = 3;
/** How long the FIFOs stay open after a start with an unknown outcome. */
const UNCERTAIN_MS = 60_000;
export const initBinaries = [
  `${bundledDir()}/tini-static`,
  "/usr/bin/docker-init",
  "/usr/bin/tini-static",
  "/usr/libexec/docker/docker-init",
  "/sbin/tini-static",
];

export class TaskContainers {
  readonly #containerd: Containerd;
  readonly #exits: Exits;
  readonly #log: Logger;
  readonly #options: ContainersOptions;
  readonly #locks = new KeyedMutex();
  readonly #live = new Map<string, Live>();
  readonly #stored: StoredContainers;
  /** Containers whose failed start could not be rolled back. */
  readonly #uncertain = new Set<string>();
  /** Our FIFO ends for processes that may still be starting. */
  readonly #kept = new Set<Stdio>();
  readonly #shm: SharedMemory;
  readonly #execs: Execs;
  readonly #orphans: Orphans;
  readonly #holder: FifoHolder;
  readonly #deletions = new ShimLimiter();
  readonly #lacksX32 = kernelLacksX32();

  constructor(containerd: Containerd, stored: StoredContainers, exits: Exits, options: ContainersOptions, log: Logger) {
    this.#containerd = containerd;
    this.#exits = exits;
    this.#options = options;
    this.#stored = stored;
    this.#shm = new SharedMemory(options.run);
    this.#log = log;
    this.#orphans = new Orphans({ ...options, namespace: containerd.namespace }, log);
    const fifos = `${options.run}/io`;
    const markers = `${options.run}/io-holder`;
    this.#holder = new FifoHolder({ fifos, markers, clock: systemClock, log });
    this.#execs = new Execs({
      containerd,
      exits,
      stored,
      log,
      dirOf: (id) => `${this.#fifoDir(id)}-exec`,
    });
  }

  /**
   * Resolves once the image's layers are known to exist. The record and snapshot cost containerd eight fsyncs, so they
   * are created in the background, after the caller's own write (`after`). If that fails or the daemon exits, `start`
   * creates them.
   */
  async create(spec: RootfsSpec, after?: Promise<void>): Promise<void> {
    const { id } = spec;
    const basis = await this.#stored.basisOf(spec).catch((error: unknown) => {
      throw translate(error);
    });
    const made = this.#locks.run(id, async () => {
      await after;
      await turn();
      await this.#stored.create(spec, basis);
    });
    this.#stored.expect(id, made);
    made.catch((error) =>
      this.#log.warn("failed to create a container's writable layer; retrying at its start", {
        container: id,
        error: messageOf(error),
      }),
    );
  }

  start(spec: ContainerSpec): Promise<StartedProcess> {
    return this.#locks.run(spec.id, async () => {
      const { id } = spec;
      const before = this.#live.get(id);
      if (before && !(await settled(before.exit))) throw conflict(`container ${id} is already running`);
      before?.io.discard();
      await before?.reaped;
      const mounts = await this.#stored.create(spec);
      if (spec.hasInitFiles) writeInitFiles(layersOf(mounts));
      await checkKernelMounts(spec, layersOf(mounts));
      return await withCgroupWarmup(() => this.#start(spec, mounts));
    });
  }

  async check(spec: ContainerSpec): Promise<void> {
    const oci = runtimeNamed(this.#options.ociRuntimes(), spec.ociRuntime ?? "");
    if (!existsSync(oci.path)) throw unavailable(`the OCI runtime ${oci.name} is missing at ${oci.path}`);
    const layers = layersOf(await viewOf(this.#containerd, (await this.#stored.basisOf(spec)).parent));
    const record = await this.#recordFor(await withReadOnlyBelow(spec, oci), layers, undefined);
    checkBindTargets(spec, layers);
    checkCommand(spec.args[0] ?? "", record, layers);
  }

  async #start(spec: ContainerSpec, mounts: SnapshotMount[]): Promise<StartedProcess> {
    const { id } = spec;
    const { tasks } = this.#containerd;
    const call = this.#containerd.call({ timeoutMs: START_TIMEOUT_MS });
    const oci = runtimeNamed(this.#options.ociRuntimes(), spec.ociRuntime ?? "");
    const whole = await withReadOnlyBelow(spec, oci);
    const { path } = this.#options.wrap(oci, spec.oomScoreAdj);
    const record = await this.#recordFor(whole, layersOf(mounts), this.#shm.open(spec));
    const fifos = makeFifos(this.#fifoDir(id), { stdin: spec.openStdin, tty: spec.tty });
    const exit = this.#exits.expect(id);
    const io = this.#openNew(id, fifos);
    let created = false;
    try {
      await this.#stored.setSpec(id, record);
      const task = {
        containerId: id,
        rootfs: mounts.map(({ type, source, options }) => ({ type, source, options: [...options] })),
        ...fifos,
        terminal: spec.tty,
        options: runcOptions(`${this.#options.run}/${oci.name}`, path, this.#options.cgroups.driver),
      };
      const create = () => tasks.create(task, call);
      // If the task already exists, an earlier daemon left it behind, perhaps partly deleted. Delete it and try again.
      if (!(await allowExisting(create()))) await this.#delete(id).then(create);
      created = true;
      this.#uncertain.delete(id);
      const { pid } = await tasks.start({ containerId: id }, call);
      this.#exits.started(id, "", pid);
      this.#stored.started(id, record);
      return this.#track(id, pid, io, exit, record.linux.cgroupsPath);
    } catch (error) {
      this.#exits.forget(id);
      await this.#undoStart(id, created, isTimeout(error));
      this.#shm.close(id);
      if (isTimeout(error)) this.#closeLater(io);
      else {
        io.destroy();
        this.#removeFifos(id);
      }
      throw explainLayerError(translateStart(error, record.process.args[0] ?? ""), mounts[0]?.options ?? []);
    }
  }

  #openNew(id: string, fifos: FifoPaths): Stdio {
    using _stdout = enlargePipe(fifos.stdout);
    using _stderr = fifos.stderr ? enlargePipe(fifos.stderr) : undefined;
    this.#holder.changed();
    return taskIo(this.#containerd, id, "", fifos);
  }

  #removeFifos(id: string): void {
    removeTree(this.#fifoDir(id));
    this.#holder.changed();
  }

  /** Closes our FIFO ends after a delay, because a shim may still be about to open the other ends. */
  #closeLater(io: Stdio): void {
    this.#kept.add(io);
    setTimeout(() => {
      this.#kept.delete(io);
      io.destroy();
    }, UNCERTAIN_MS).unref();
  }

  /** Rolls back a failed start. If containerd exited during the start, the sweep cleans up instead. */
  async #undoStart(id: string, created: boolean, timedOut: boolean): Promise<void> {
    try {
      if (created) return await this.#delete(id);
      // After a timeout the shim may have created the task, which the next containerd will find.
      if (!timedOut) return;
    } catch {
      // The sweep retries and logs the error.
    }
    this.#uncertain.add(id);
    this.#options.leftBehind();
  }

  async #recordFor(spec: ContainerSpec, layers: readonly string[], shmPath: string | undefined): Promise<OciSpec> {
    return ociSpec(spec, {
      user: userIn(layers, spec.user, spec.groups),
      cgroupsPath: cgroupsPath(this.#options.cgroups, spec.id, spec.cgroupParent),
      cgroup2: cgroupTrees().unified,
      lacksX32: this.#lacksX32,
      apparmorProfile: await this.#options.appArmor.ready(spec),
      initBinary: spec.init ? (this.#options.initPath ?? initBinaries.find((path) => existsSync(path))) : undefined,
      shmPath,
    });
  }

  /** Registers a started container, and deletes its task and FIFOs after it has exited. */
  #track(
    id: string,
    pid: number,
    io: Stdio,
    raw: Promise<{ exitCode: number; exitedAt: string }>,
    cgroup: string,
  ): StartedProcess {
    const exit = raw.then((end) => {
      const status = exitStatus(end, this.#exits.wasOomKilled(id) || oomKills(cgroupOf(cgroup)) > 0);
      return this.#orphans.endProcesses(id, cgroupOf(cgroup)).then(() => status);
    });
    const reaped = exit.then(async () => {
      // Drain before deleting: the shim drops pending output two seconds after the delete.
      await io.finish(DRAIN_MS);
      await this.#deletions.run(() => this.#deleteTask(id));
      try {
        this.#shm.close(id);
        this.#removeFifos(id);
      } catch (error) {
        this.#log.warn("failed to remove an exited container's files; they remain until its next start or removal", {
          container: id,
          error: messageOf(error),
        });
      }
      if (this.#live.get(id) === live) this.#live.delete(id);
    });
    const files = cgroupFiles(cgroupOf(cgroup));
    const live: Live = {
      pid,
      io,
      exit,
      reaped,
      onOomKill: (listener) => this.#exits.onOomKill(id, listener),
      usage: () => readUsage(files),
      peakMemory: () => readPeakMemory(files),
      oomKills: () => oomKills(cgroupOf(cgroup)),
    };
    this.#live.set(id, live);
    return live;
  }

  async #deleteTask(id: string): Promise<void> {
    try {
      await this.#delete(id);
      this.#stored.ended(id);
    } catch (error) {
      this.#log.warn("failed to delete an exited container's task; retrying later", {
        container: id,
        error: messageOf(error),
      });
      this.#options.leftBehind();
    }
  }

  async #delete(id: string): Promise<void> {
    const call = this.#containerd.call({ timeoutMs: DELETE_TIMEOUT_MS });
    const remove = async () => {
      if (await ifFound(this.#containerd.tasks.delete({ containerId: id }, call))) return;
      // If containerd has lost the task, its shim may still be running.
      this.#options.leftBehind();
      await this.#endOrphan(id);
    };
    try {
      await remove();
    } catch (error) {
      if (isRuntimeMissing(error) || isShimClosed(error)) return await this.#deleteWithoutShim(id);
      // The runtime already deleted the container, but the response was lost. The shim tolerates runc's error for this
      // case but not crun's, so give crun an empty state directory to remove.
      const state = this.#crunState(id);
      if (!grpcMessageOf(error).includes(`${state}'`) && !grpcMessageOf(error).includes(`${state}\``)) throw error;
      mkdirSync(state, { recursive: true, mode: 0o700 });
      await remove();
    }
  }

  /** Ends the processes and the shim of a container without containerd's help. */
  async #endOrphan(id: string): Promise<void> {
    const spec = await this.#stored.findSpec(id);
    if (spec) await this.#orphans.endProcesses(id, cgroupOf(spec.linux.cgroupsPath));
    await this.#orphans.removeShim(id).catch((error) => {
      this.#log.warn("failed to delete a container's runtime state", { container: id, error: messageOf(error) });
    });
  }

  /**
   * Deletes a task whose shim cannot do so. It kills the shim and waits, because containerd drops a task shortly after
   * its shim has died.
   */
  async #deleteWithoutShim(id: string): Promise<void> {
    await this.#endOrphan(id);
    const isGone = () =>
      this.#queryTask(id).then(
        (task) => !task,
        () => false,
      );
    await pollUntil(isGone, { clock: systemClock, delayMs: 50, timeoutMs: CALL_TIMEOUT_MS });
  }

  /** Signals a container's processes with kill(2), for a container whose shim cannot call its OCI runtime. */
  async signalDirectly(id: string, signal: number, all: boolean): Promise<void> {
    const [spec, task] = await Promise.all([this.#stored.specOf(id), this.#queryTask(id)]);
    signalAll(
      cgroupProcesses(cgroupOf(spec.linux.cgroupsPath)).filter((pid) => all || pid === task?.pid),
      signal,
    );
  }

  #crunState(id: string): string {
    return `${this.#options.run}/crun/${this.#containerd.namespace}/${id}`;
  }

  /** Queries a container's task. Its status is UNKNOWN if the shim does not respond. */
  async #queryTask(id: string) {
    const call = this.#containerd.call({ timeoutMs: CALL_TIMEOUT_MS });
    return (await ifFound(this.#containerd.tasks.get({ containerId: id }, call)))?.process;
  }

  /**
   * Adopts a task from an earlier daemon. If it has exited meanwhile, `exit` is already settled, and its unread output
   * is still in the pipes (`fifo-holder.ts`).
   */
  adopt(id: string): Promise<StartedProcess | undefined> {
    return this.#locks.run(id, async () => {
      const live = this.#live.get(id);
      if (live) return live;
      const exit = this.#exits.expect(id);
      let process = (await this.#queryTask(id)) ?? this.#exits.stoppedTask(id);
      for (let times = 1; process?.status === Status.UNKNOWN; times++) {
        if (times === MAX_QUERY_ATTEMPTS) {
          this.#exits.forget(id);
          throw unavailable(`the shim of container ${id} does not respond`);
        }
        process = await this.#queryTask(id);
      }
      const runs = process?.status === Status.RUNNING || process?.status === Status.PAUSED;
      if (!process || !(runs || process.status === Status.STOPPED) || !existsSync(process.stdout)) {
        this.#exits.forget(id);
        // The task was never started, or its FIFOs were lost in a reboot, so it cannot be adopted.
        if (process) await this.#end(id, process.status !== Status.STOPPED);
        // containerd has no task, but the FIFOs show that this engine started the container since the last boot and
        // never saw it exit. Its processes may still be running.
        else if (existsSync(this.#fifoDir(id))) await this.#endOrphan(id);
        return undefined;
      }
      const record = await this.#stored.specOf(id);
      this.#execs.adopt(id);
      const io = taskIo(this.#containerd, id, "", process);
      expectEnd(process);
      this.#holder.changed();
      this.#exits.started(id, "", process.pid);
      if (!runs) {
        this.#exits.settle(id, "", { exitCode: process.exitStatus, exitedAt: isoOf(process.exitedAt) });
      }
      return this.#track(id, process.pid, io, exit, record.linux.cgroupsPath);
    });
  }

  exec(id: string, spec: ExecSpec): Promise<StartedProcess> {
    return this.#execs.start(id, spec);
  }

  betweenExecs(id: string, job: () => Promise<unknown>): Promise<unknown> {
    return this.#execs.between(id, job);
  }

  /** Removes the task, the container record and the writable layer, where they exist. */
  remove(id: string): Promise<void> {
    return this.#locks.run(id, async () => {
      const live = this.#live.get(id);
      if (live && !(await settled(live.exit))) await this.#end(id, true);
      live?.io.discard();
      if (live) await live.reaped;
      if (!this.#stored.isIdle(id)) await this.#makeIdle(id);
      await this.#stored.remove(id);
      this.#exits.drop(id);
      this.#forget(id);
    });
  }

  /** Ensures that the task is gone, because it could not be found once the record is deleted. */
  async #makeIdle(id: string): Promise<void> {
    if (!this.#stored.knows(id)) await this.#end(id, false);
    const left = await this.#queryTask(id);
    if (!left || left.status === Status.STOPPED) return;
    await this.#end(id, false);
    if (await this.#queryTask(id)) throw unavailable(`failed to kill container ${id}`);
  }

  end(id: string): Promise<void> {
    return this.#locks.run(id, async () => {
      await this.#end(id, false);
      this.#forget(id);
    });
  }

  /** Removes the shared memory and FIFOs of an exited container. */
  #forget(id: string): void {
    this.#shm.close(id);
    this.#execs.forget(id);
    this.#removeFifos(id);
  }

  /** Kills and deletes the container's task, if there is one. */
  async #end(id: string, running: boolean): Promise<void> {
    const { tasks } = this.#containerd;
    const call = this.#containerd.call({ timeoutMs: CALL_TIMEOUT_MS });
    const process = await this.#queryTask(id);
    if (!process && !running) return;
    if (process?.status === Status.STOPPED && !running) return await this.#deleteTask(id);
    const exit = this.#exits.expect(id);
    if (process) this.#exits.started(id, "", process.pid);
    // A paused process cannot be killed on cgroup v1. Resuming fails harmlessly if it is not paused.
    await tasks.resume({ containerId: id }, call).catch(() => {});
    await ignoreNotFound(tasks.kill({ containerId: id, signal: 9, all: true }, call)).catch(async (error) => {
      if (isRuntimeMissing(error)) await this.signalDirectly(id, 9, true);
    });
    const timer = AbortSignal.timeout(KILL_GRACE);
    await Promise.race([exit, new Promise((resolve) => timer.addEventListener("abort", resolve, { once: true }))]);
    if (!this.#live.has(id)) await this.#deleteTask(id);
  }

  /** Kills orphaned shims (`shims.ts`) and their containers. Returns whether all were handled. */
  async sweepShims(): Promise<boolean> {
    const { socket } = this.#options;
    const found = shims(socket, this.#containerd.namespace);
    let all = true;
    for (const shim of found) {
      try {
        // Take the lock, because a starting task has a shim before containerd lists it.
        await this.#locks.run(shim.id, () => this.#sweepShim(shim, socket));
      } catch (error) {
        this.#log.warn("failed to clean up a shim; retrying later", { container: shim.id, error: messageOf(error) });
        all = false;
      }
    }
    return all;
  }

  async #sweepShim({ id, pid }: Shim, socket: string): Promise<void> {
    const { containers, namespace, tasks } = this.#containerd;
    const call = this.#containerd.call({ timeoutMs: CALL_TIMEOUT_MS });
    if (this.#live.has(id)) return;
    // Every container that this engine started has a FIFO directory.
    if (this.#options.shared && !this.#uncertain.has(id) && !existsSync(this.#fifoDir(id))) return;
    const task = await ifFound(tasks.get({ containerId: id }, call));
    if (task) {
      const over = task.process?.status === Status.STOPPED || this.#uncertain.has(id);
      // A task without a container record appears in no listing, so it is cleaned up too.
      if (!over && (await ifFound(containers.get({ id }, call)))) return;
      this.#log.warn("deleting a leftover task", { container: id, pid });
      await this.#end(id, false);
      // The deletion failed and has scheduled another sweep.
      if (await this.#queryTask(id)) return;
    } else if (shimAt(pid, socket, namespace) === id) {
      await this.#endOrphan(id);
    }
    this.#uncertain.delete(id);
  }

  async list(): Promise<ListedContainer[]> {
    const call = this.#containerd.call({ timeoutMs: LIST_TIMEOUT_MS });
    const [{ containers }, { tasks }] = await Promise.all([
      this.#containerd.containers.list({}, call),
      this.#containerd.tasks.list({}, call),
    ]);
    const byId = new Map(tasks.map((task) => [task.id || task.containerId, task]));
    return containers.map(({ id }) => {
      const task = byId.get(id);
      const paused = task?.status === Status.PAUSED;
      const unresponsive = task?.status === Status.UNKNOWN;
      const running = paused || task?.status === Status.RUNNING;
      return {
        id,
        running,
        paused,
        unresponsive,
        task: task !== undefined,
        pid: running ? (task?.pid ?? 0) : 0,
      };
    });
  }

  /**
   * Returns the pid of the init process if it is running. Otherwise waits until the root file system can be mounted.
   */
  async runningPid(id: string): Promise<number | undefined> {
    const live = this.#live.get(id);
    if (!live) return undefined;
    if (!(await settled(live.exit))) return live.pid;
    await live.reaped;
    return undefined;
  }

  #fifoDir(id: string): string {
    return `${this.#options.run}/io/${id}`;
  }

  /**
   * Waits briefly for pending creations and for the cleanup of exited containers, whose shims would be orphaned after
   * shutdown.
   */
  async cleared(): Promise<void> {
    const ended = [...this.#live.values()].map(async ({ exit, reaped }) => {
      if (await settled(exit)) await reaped;
    });
    const timer = new AbortController();
    await Promise.race([
      Promise.all([this.#stored.settled(), ...ended]),
      sleep(systemClock, CLEANUP_TIMEOUT_MS, timer.signal).catch(() => {}),
    ]);
    timer.abort();
  }

  /** Closes our FIFO ends; the processes keep running. */
  dispose(): void {
    this.#holder[Symbol.dispose]();
    this.#execs[Symbol.dispose]();
    for (const io of [...this.#kept, ...[...this.#live.values()].map((live) => live.io)]) io.destroy();
  }
}

/** Whether a promise is fulfilled already. */
async function settled(promise: Promise<ExitStatus>): Promise<boolean> {
  const open = Symbol("open");
  return (await Promise.race([promise, Promise.resolve(open)])) !== open;
}
