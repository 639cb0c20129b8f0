/**
 * Containers and their first processes on containerd; `execs.ts` has what runs beside them.
 *
 * create: container record and snapshot (`stored.ts`), which nobody waits for who does not need them.
 * start:  FIFOs and spec are made while nothing waits; then record update, task create, task start.
 * end:    the exit event settles `exit` at once; task and FIFOs are cleared away behind it (`reaped`).
 */
import { execFile } from "node:child_process";
import { existsSync, mkdirSync } from "node:fs";
import { setImmediate as turn } from "node:timers/promises";
import { promisify } from "node:util";
import { Status } from "#proto/containerd/v1/types/task_pb.js";
import { KeyedMutex } from "../../base/async.ts";
import { sleep, systemClock } from "../../base/time/clock.ts";
import { conflict, messageOf, unavailable } from "../../base/errors.ts";
import { grpcMessageOf } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { cgroupTrees, oomKills } from "../../kernel/process/cgroup.ts";
import { withCgroupWarmup } from "../../kernel/process/cgroup-migration-warmup.ts";
import type { AppArmor } from "../apparmor.ts";
import { type CgroupLocation, cgroupOf, cgroupsPath } from "../cgroups.ts";
import { CompiledSeccomp } from "../compiled-seccomp.ts";
import type { Containerd } from "../containerd/client.ts";
import { ifFound, ignoreNotFound, isTimeout, translate, translateStart } from "../containerd/errors.ts";
import { type OciRuntime, runtimeNamed } from "../oci.ts";
import type { SnapshotMount } from "../rootfs.ts";
import { ociSpec } from "../spec/generate.ts";
import type { OciSpec } from "../spec/oci.ts";
import { withReadOnlyBelow } from "../spec/recursive-readonly.ts";
import type { ContainerSpec, ExecSpec, ExitStatus, ListedContainer, RootfsSpec, StartedProcess } from "../types.ts";
import { runcOptions } from "./encode.ts";
import { Execs } from "./execs.ts";
import { type Exits, exitStatus, isoOf } from "./exits.ts";
import { ShimLimiter } from "./shim-limiter.ts";
import { type Shim, shimAt, shims } from "./shims.ts";
import { SharedMemory } from "./shm.ts";
import { BEGIN_MS, makeFifos, type Stdio, taskIo } from "./stdio.ts";
import { allowExisting, type StoredContainers } from "./stored.ts";

export interface ContainersOptions {
  readonly run: string;
  readonly cgroups: CgroupLocation;
  readonly ociRuntimes: () => readonly OciRuntime[];
  readonly initPath: string | undefined;
  readonly appArmor: AppArmor;
  /** Others may have containers in the same containerd. */
  readonly shared: boolean;
  /** An ended container's task could not be deleted: it is to be looked for later. */
  readonly leftBehind: () => void;
}

/** A container with a task. */
interface Live extends StartedProcess {
  readonly io: Stdio;
  /** Settled when task and FIFOs are gone and the container may be started again. */
  readonly reaped: Promise<void>;
}

/**
 * All of a container's processes end with its first one, and so do their pipes: their end is waited for, this long where the
 * shim is slow, ms.
 */
const DRAIN_MS = 10_000;
/** As `DRAIN_MS` where the shim has let go already: what a pipe held went with its last holder. */
const ENDED_GRACE = 100;
const KILL_GRACE = 10_000;
/**
 * How long containerd may take, ms. The shim gets the same deadlines: one that is stuck lets go by them, and whoever asks
 * is not stuck with it.
 */
const ANSWER_MS = 10_000;
const DELETE_MS = 60_000;
/** How long the end of the daemon waits for that. */
const CLEAR_MS = 3_000;
/** containerd asks one shim after another, each that does not answer for 2 s. */
const LIST_MS = 300_000;
/** A shim that does not answer is asked so many times, each of them containerd waits 2 s. */
const ASK_TIMES = 3;
/** So long the FIFOs are kept of a process of which nobody knows whether it is still being started, ms. */
const UNCERTAIN_MS = 60_000;
const run = promisify(execFile);
const initBinaries = [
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
  /** Their start failed and could not be undone. */
  readonly #uncertain = new Set<string>();
  /** Our ends of what is perhaps still being started. */
  readonly #kept = new Set<Stdio>();
  readonly #shm: SharedMemory;
  readonly #execs: Execs;
  readonly #deletions = new ShimLimiter();
  readonly #seccomp = new CompiledSeccomp();

  constructor(containerd: Containerd, stored: StoredContainers, exits: Exits, options: ContainersOptions, log: Logger) {
    this.#containerd = containerd;
    this.#exits = exits;
    this.#options = options;
    this.#stored = stored;
    this.#shm = new SharedMemory(options.run);
    this.#log = log;
    this.#execs = new Execs({
      containerd,
      exits,
      stored,
      log,
      dirOf: (id) => `${this.#fifoDir(id)}-exec`,
    });
  }

  /**
   * Resolves when the image's layers are there. For record and snapshot containerd waits for eight writes to the disk: that
   * goes on behind it, after what our caller has to write. Where it fails, or the daemon ends, the start makes them.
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
      this.#log.warn("a container's writable layer could not be made: its start tries again", {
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
      return await withCgroupWarmup(() => this.#start(spec, mounts));
    });
  }

  async #start(spec: ContainerSpec, mounts: SnapshotMount[]): Promise<StartedProcess> {
    const { id } = spec;
    const { tasks } = this.#containerd;
    const call = this.#containerd.call({ timeoutMs: BEGIN_MS });
    const oci = runtimeNamed(this.#options.ociRuntimes(), spec.ociRuntime ?? "");
    const whole = await withReadOnlyBelow(spec, oci);
    const wanted = await this.#recordFor(whole, this.#shm.open(spec));
    const isCrun = oci.name === "crun";
    const record = isCrun ? this.#seccomp.with(wanted) : wanted;
    const fifos = makeFifos(this.#fifoDir(id), { stdin: spec.openStdin, tty: spec.tty });
    const exit = this.#exits.expect(id);
    const io = taskIo(this.#containerd, id, "", fifos);
    let created = false;
    try {
      await this.#stored.setSpec(id, record);
      const task = {
        containerId: id,
        rootfs: mounts.map(({ type, source, options }) => ({ type, source, options: [...options] })),
        ...fifos,
        terminal: spec.tty,
        options: runcOptions(`${this.#options.run}/${oci.name}`, oci.path, this.#options.cgroups.driver),
      };
      const create = () => tasks.create(task, call);
      // A task that an earlier daemon did not clear away; the shim may have done its part of that.
      if (!(await allowExisting(create()))) {
        await this.#delete(id);
        await create();
      }
      created = true;
      this.#uncertain.delete(id);
      const { pid } = await tasks.start({ containerId: id }, call);
      this.#exits.started(id, "", pid);
      this.#stored.started(id, record);
      if (isCrun) this.#seccomp.learn(record, this.#crunState(id));
      return this.#track(id, pid, io, exit, record.linux.cgroupsPath);
    } catch (error) {
      this.#exits.forget(id);
      await this.#undoStart(id, created, isTimeout(error));
      this.#shm.close(id);
      if (isTimeout(error)) this.#letGoLater(io);
      else {
        io.destroy();
        removeTree(this.#fifoDir(id));
      }
      throw translateStart(error, record.process.args[0] ?? "");
    }
  }

  /** A shim may still be about to open the other ends. */
  #letGoLater(io: Stdio): void {
    this.#kept.add(io);
    setTimeout(() => {
      this.#kept.delete(io);
      io.destroy();
    }, UNCERTAIN_MS).unref();
  }

  /** What is left when containerd goes away in the middle of a start is for the sweep. */
  async #undoStart(id: string, created: boolean, unanswered: boolean): Promise<void> {
    try {
      if (created) return await this.#delete(id);
      // Else the shim may have made the task, and the next containerd finds it there.
      if (!unanswered) return;
    } catch {
      // The sweep tries again, and says why it cannot.
    }
    this.#uncertain.add(id);
    this.#options.leftBehind();
  }

  async #recordFor(spec: ContainerSpec, shmPath: string | undefined): Promise<OciSpec> {
    return ociSpec(spec, {
      user: await this.#stored.userOf(spec.id, spec.user, spec.groups ?? []),
      cgroupsPath: cgroupsPath(this.#options.cgroups, spec.id, spec.cgroupParent),
      cgroup2: cgroupTrees().unified,
      apparmorProfile: await this.#options.appArmor.ready(spec),
      initBinary: spec.init ? (this.#options.initPath ?? initBinaries.find((path) => existsSync(path))) : undefined,
      shmPath,
    });
  }

  #track(
    id: string,
    pid: number,
    io: Stdio,
    raw: Promise<{ exitCode: number; exitedAt: string }>,
    cgroup: string,
    grace = DRAIN_MS,
  ): StartedProcess {
    const exit = raw.then((end) => exitStatus(end, this.#exits.wasOomKilled(id) || oomKills(cgroupOf(cgroup)) > 0));
    const reaped = exit.then(async () => {
      // In this order: the shim gives what is still on its way two seconds, and then drops it.
      await io.finish(grace);
      await this.#deletions.run(() => this.#deleteTask(id));
      try {
        this.#shm.close(id);
        removeTree(this.#fifoDir(id));
      } catch (error) {
        this.#log.warn("files of an ended container stay until its next start or its removal", {
          container: id,
          error: messageOf(error),
        });
      }
      if (this.#live.get(id) === live) this.#live.delete(id);
    });
    const live: Live = { pid, io, exit, reaped };
    this.#live.set(id, live);
    return live;
  }

  async #deleteTask(id: string): Promise<void> {
    try {
      await this.#delete(id);
      this.#stored.ended(id);
    } catch (error) {
      this.#log.warn("an ended container's task could not be deleted: it is swept later", {
        container: id,
        error: messageOf(error),
      });
      this.#options.leftBehind();
    }
  }

  async #delete(id: string): Promise<void> {
    const call = this.#containerd.call({ timeoutMs: DELETE_MS });
    const remove = async () => {
      // A containerd that has lost a task may have left its shim.
      if (!(await ifFound(this.#containerd.tasks.delete({ containerId: id }, call)))) this.#options.leftBehind();
    };
    try {
      await remove();
    } catch (error) {
      // The runtime had done its part and nobody heard. runc says so and the shim goes on; to crun it is an error, unless
      // there is a directory for it to remove.
      const state = this.#crunState(id);
      if (!grpcMessageOf(error).includes(`${state}'`) && !grpcMessageOf(error).includes(`${state}\``)) throw error;
      mkdirSync(state, { recursive: true, mode: 0o700 });
      await remove();
    }
  }

  #crunState(id: string): string {
    return `${this.#options.run}/crun/${this.#containerd.namespace}/${id}`;
  }

  /** What containerd knows of a container's task. Its status is UNKNOWN where the shim does not answer. */
  async #ask(id: string) {
    const call = this.#containerd.call({ timeoutMs: ANSWER_MS });
    return (await ifFound(this.#containerd.tasks.get({ containerId: id }, call)))?.process;
  }

  /**
   * The task of an earlier daemon. One that ended meanwhile is given with `exit` settled; what it said last, while
   * nobody read, is lost with the pipe, as in Docker.
   */
  adopt(id: string): Promise<StartedProcess | undefined> {
    return this.#locks.run(id, async () => {
      const live = this.#live.get(id);
      if (live) return live;
      const exit = this.#exits.expect(id);
      let process = await this.#ask(id);
      for (let times = 1; process?.status === Status.UNKNOWN; times++) {
        if (times === ASK_TIMES) {
          this.#exits.forget(id);
          throw unavailable(`the shim of container ${id} does not answer`);
        }
        process = await this.#ask(id);
      }
      const runs = process?.status === Status.RUNNING || process?.status === Status.PAUSED;
      if (!process || !(runs || process.status === Status.STOPPED) || !existsSync(process.stdout)) {
        this.#exits.forget(id);
        // Created and never started, or its FIFOs are gone with a reboot: nothing to go on with.
        if (process) await this.#end(id, process.status !== Status.STOPPED);
        return undefined;
      }
      const record = await this.#stored.specOf(id);
      this.#execs.adopt(id);
      const io = taskIo(this.#containerd, id, "", process);
      this.#exits.started(id, "", process.pid);
      if (!runs) {
        this.#exits.settle(id, "", { exitCode: process.exitStatus, exitedAt: isoOf(process.exitedAt) });
      }
      return this.#track(id, process.pid, io, exit, record.linux.cgroupsPath, runs ? DRAIN_MS : ENDED_GRACE);
    });
  }

  exec(id: string, spec: ExecSpec): Promise<StartedProcess> {
    return this.#execs.start(id, spec);
  }

  betweenExecs(id: string, job: () => Promise<unknown>): Promise<unknown> {
    return this.#execs.between(id, job);
  }

  /** Removes task, container record and writable layer, whatever of them is there. */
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

  /** Without its record nobody would find what still runs. */
  async #makeIdle(id: string): Promise<void> {
    if (!this.#stored.knows(id)) await this.#end(id, false);
    const left = await this.#ask(id);
    if (!left || left.status === Status.STOPPED) return;
    await this.#end(id, false);
    if (await this.#ask(id)) throw unavailable(`container ${id} could not be ended`);
  }

  end(id: string): Promise<void> {
    return this.#locks.run(id, async () => {
      await this.#end(id, false);
      this.#forget(id);
    });
  }

  /** What lies on the host for a process that is gone. */
  #forget(id: string): void {
    this.#shm.close(id);
    this.#execs.forget(id);
    removeTree(this.#fifoDir(id));
  }

  /** Kills and deletes whatever task there is. */
  async #end(id: string, running: boolean): Promise<void> {
    const { tasks } = this.#containerd;
    const call = this.#containerd.call({ timeoutMs: ANSWER_MS });
    const process = await this.#ask(id);
    if (!process && !running) return;
    if (process?.status === Status.STOPPED && !running) return await this.#deleteTask(id);
    const exit = this.#exits.expect(id);
    if (process) this.#exits.started(id, "", process.pid);
    // A paused process cannot be killed on cgroup v1; one that is not paused cannot be resumed.
    await tasks.resume({ containerId: id }, call).catch(() => {});
    await ignoreNotFound(tasks.kill({ containerId: id, signal: 9, all: true }, call)).catch(() => {});
    const timer = AbortSignal.timeout(KILL_GRACE);
    await Promise.race([exit, new Promise((resolve) => timer.addEventListener("abort", resolve, { once: true }))]);
    if (!this.#live.has(id)) await this.#deleteTask(id);
  }

  /** Ends shims of whose tasks containerd knows nothing (`shims.ts`), with whatever they hold. Gives whether all could be. */
  async sweepShims(socket: string): Promise<boolean> {
    const found = shims(socket, this.#containerd.namespace);
    let all = true;
    for (const shim of found) {
      try {
        // Under the lock: a task that is being made has its shim before containerd shows it.
        await this.#locks.run(shim.id, () => this.#sweepShim(shim, socket));
      } catch (error) {
        this.#log.warn("a shim could not be swept: it is tried again", { container: shim.id, error: messageOf(error) });
        all = false;
      }
    }
    return all;
  }

  async #sweepShim({ id, pid }: Shim, socket: string): Promise<void> {
    const { containers, namespace, tasks } = this.#containerd;
    const call = this.#containerd.call({ timeoutMs: ANSWER_MS });
    if (this.#live.has(id)) return;
    // Whatever we started has its FIFOs here.
    if (this.#options.shared && !this.#uncertain.has(id) && !existsSync(this.#fifoDir(id))) return;
    const task = await ifFound(tasks.get({ containerId: id }, call));
    if (task) {
      const over = task.process?.status === Status.STOPPED || this.#uncertain.has(id);
      // No list shows a task without its container.
      if (!over && (await ifFound(containers.get({ id }, call)))) return;
      this.#log.warn("ending a task that was not cleared away", { container: id, pid });
      await this.#end(id, false);
      // Its deletion failed, and has asked for another sweep.
      if (await this.#ask(id)) return;
    } else if (shimAt(pid, socket, namespace) === id) {
      this.#log.warn("ending a shim that containerd has lost", { container: id, pid });
      process.kill(pid, "SIGKILL");
      for (const { name, path } of this.#options.ociRuntimes()) {
        const root = `${this.#options.run}/${name}/${namespace}`;
        if (existsSync(`${root}/${id}`)) await run(path, ["--root", root, "delete", "--force", id]);
      }
    }
    this.#uncertain.delete(id);
  }

  async list(): Promise<ListedContainer[]> {
    const call = this.#containerd.call({ timeoutMs: LIST_MS });
    const [{ containers }, { tasks }] = await Promise.all([
      this.#containerd.containers.list({}, call),
      this.#containerd.tasks.list({}, call),
    ]);
    const byId = new Map(tasks.map((task) => [task.id || task.containerId, task]));
    return containers.map(({ id }) => {
      const task = byId.get(id);
      const paused = task?.status === Status.PAUSED;
      const silent = task?.status === Status.UNKNOWN;
      const running = paused || task?.status === Status.RUNNING;
      return { id, running, paused, silent, task: task !== undefined, pid: running ? (task?.pid ?? 0) : 0 };
    });
  }

  /** Or has something that is still being cleared away. */
  get runsAny(): boolean {
    return this.#live.size > 0;
  }

  /** The pid of the first process while it runs; else waits until the root file system is free to be mounted. */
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
   * Waits until what has ended is cleared away, after whose shims nobody would look from here on, and what was created is
   * there. Not for long.
   */
  async cleared(): Promise<void> {
    const ended = [...this.#live.values()].map(async ({ exit, reaped }) => {
      if (await settled(exit)) await reaped;
    });
    const timer = new AbortController();
    await Promise.race([
      Promise.all([this.#stored.settled(), ...ended]),
      sleep(systemClock, CLEAR_MS, timer.signal).catch(() => {}),
    ]);
    timer.abort();
  }

  /** Lets go of our ends; the processes go on. */
  dispose(): void {
    this.#execs[Symbol.dispose]();
    for (const io of [...this.#kept, ...[...this.#live.values()].map((live) => live.io)]) io.destroy();
  }
}

/** Whether a promise is fulfilled already. */
async function settled(promise: Promise<ExitStatus>): Promise<boolean> {
  const open = Symbol("open");
  return (await Promise.race([promise, Promise.resolve(open)])) !== open;
}
