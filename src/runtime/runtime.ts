/** Implements `Runtime` by combining a containerd client, the image store and the containers. */
import { execFile } from "node:child_process";
import { mkdirSync, rmdirSync } from "node:fs";
import { promisify } from "node:util";
import { KeyedMutex } from "../base/async.ts";
import { conflict, messageOf } from "../base/errors.ts";
import { grpcCodeOf, status } from "../base/grpc/grpc.ts";
import type { Logger } from "../base/log.ts";
import { fileIdentity } from "../base/process/programs.ts";
import { makeDirectory } from "../base/storage/file.ts";
import { systemClock } from "../base/time/clock.ts";
import { retryOnError } from "../base/time/repeat.ts";
import { mountWith, unmountAsync, withRootOf } from "../kernel/mounts/mount.ts";
import {
  cgroupProcesses,
  cgroupTrees,
  hasMixedControllers,
  liftCpuQuota,
  liftPidsLimit,
  removeCgroups,
} from "../kernel/process/cgroup.ts";
import { expectMove } from "../kernel/process/cgroup-migration-warmup.ts";
import { OomLog } from "../kernel/process/oom.ts";
import { AppArmor } from "./apparmor.ts";
import { type CgroupDriver, type CgroupLocation, cgroupLocation, cgroupOf, scopeNamed, scopeOf } from "./cgroups.ts";
import { changesOf } from "./container-diff.ts";
import { type Containerd, connectContainerd, RECONNECT_TIMEOUT_MS } from "./containerd/client.ts";
import { containerdPaths } from "./containerd/config.ts";
import { translate } from "./containerd/errors.ts";
import { Supervisor } from "./containerd/supervisor.ts";
import { clearIncoming } from "./images/blob-files.ts";
import { diskSpaceAt } from "./images/disk-space.ts";
import { ContainerdImages } from "./images/store.ts";
import { viewOf } from "./images/view.ts";
import { initFilesIn } from "./init-files.ts";
import { updateIoRules } from "./io-rules.ts";
import { mountReadOnly, mountSnapshot } from "./layer-mount.ts";
import { layerSize } from "./layer-size.ts";
import { defaultOciRuntime, findRuntimes, type OciRuntime, runtimeNamed } from "./oci.ts";
import { runtimeWrapper } from "./oci-wrapper.ts";
import { PrivateCopy } from "./private-copy.ts";
import { ociResources } from "./spec/resources.ts";
import { scopeAssignments, scopeCpus, scopeSwap } from "./spec/systemd-scope.ts";
import { readStats } from "./stats.ts";
import { TaskContainers } from "./tasks/containers.ts";
import { holdFifos, unmountRootfs } from "./tasks/crash-cleanup.ts";
import { resourcesAny } from "./tasks/encode.ts";
import { Exits } from "./tasks/exits.ts";
import { offerNullDevice } from "./tasks/null-device.ts";
import { isRuntimeMissing } from "./tasks/orphans.ts";
import { ShimLimiter } from "./tasks/shim-limiter.ts";
import { StoredContainers } from "./tasks/stored.ts";
import type {
  ContainerSpec,
  ExecSpec,
  FileChange,
  ImageStore,
  Layers,
  ListedContainer,
  ProcessStats,
  Resources,
  RootfsSpec,
  Runtime,
  RuntimeOptions,
  RuntimeVersion,
  StartedProcess,
} from "./types.ts";

const run = promisify(execFile);

/** Delays of the sweeps for orphaned shims. containerd may still be processing the previous daemon's last calls. */
const sweepMs = [3_000, 15_000];
/** The sweep is retried at this interval while a shim cannot be queried or killed. */
const SWEEP_RETRY_MS = 30_000;
/** How long a previous daemon's FIFOs are held open, for shims that are blocked waiting for a reader. */
const FIFO_HOLD_MS = 60_000;
/** Timeout of a user's operation on a running task. */
const CALL_TIMEOUT_MS = 30_000;
/**
 * The private copies of the OCI runtimes are refreshed before each start, and also at this interval, because the shims
 * of running containers keep calling them.
 */
const RUNTIME_POLL_MS = 10_000;

/**
 * Starts or connects to containerd and returns the runtime. Throws `unavailable` if that fails. Disposing stops a
 * managed containerd and leaves the containers running.
 */
export async function startRuntime(options: RuntimeOptions, log: Logger): Promise<Runtime> {
  // This directory holds mounted root file systems and shared memory of containers.
  makeDirectory(options.run, 0o700);
  mkdirSync(options.root, { recursive: true, mode: 0o711 });
  const paths = containerdPaths(options);
  for (const left of unmountRootfs(`${options.run}/rootfs`))
    log.warn("failed to unmount a container's root file system from an earlier run", left);
  // This must precede containerd's start, which queries its shims and kills the containers of unresponsive ones.
  const held = holdFifos(`${options.run}/io`);
  setTimeout(() => held[Symbol.dispose](), FIFO_HOLD_MS).unref();
  const containerd = connectContainerd(
    options.address ?? paths.socket,
    options.namespace ?? "skein",
    diskSpaceAt(options.root),
    options.address === undefined ? paths : undefined,
  );
  const supervisor = options.address ? undefined : new Supervisor(paths, containerd, log);
  if (supervisor) clearIncoming(paths);
  try {
    await supervisor?.start(options.signal);
    await containerd.version.version({}, containerd.call({ timeoutMs: 10_000 }));
    return new ContainerdRuntime(options, containerd, supervisor, log);
  } catch (error) {
    containerd.close();
    throw translate(error, options.address ? `containerd at ${options.address}` : undefined);
  }
}

class ContainerdRuntime implements Runtime {
  readonly images: ImageStore;
  readonly layers: Layers;
  readonly appArmor: AppArmor;
  readonly #options: RuntimeOptions;
  readonly #found: readonly OciRuntime[];
  readonly #copies = new Map<string, PrivateCopy>();
  readonly #poll: NodeJS.Timeout;
  readonly #nullDevice: Disposable;
  readonly #containerd: Containerd;
  readonly #supervisor: Supervisor | undefined;
  readonly #exits: Exits;
  readonly #stored: StoredContainers;
  readonly #containers: TaskContainers;
  readonly #rootfs = new KeyedMutex();
  readonly #cgroups: CgroupLocation;
  /** Set only with the systemd cgroup driver. */
  readonly #oomLog: OomLog | undefined;
  readonly #log: Logger;
  #sweeps: NodeJS.Timeout[] = [];
  readonly #signals = new ShimLimiter();
  #disposed = false;
  #version: Promise<RuntimeVersion> | undefined;
  /** The identity of the runtime's file that `#version` describes. */
  #versionOf: string | undefined;

  constructor(options: RuntimeOptions, containerd: Containerd, supervisor: Supervisor | undefined, log: Logger) {
    this.#options = options;
    this.#containerd = containerd;
    this.#supervisor = supervisor;
    this.#cgroups = cgroupLocation(options);
    if (this.#cgroups.driver === "systemd") this.#oomLog = new OomLog();
    const images = new ContainerdImages(containerd, (id) => this.#stored.layersOf(id), log, options);
    this.images = images;
    this.layers = images.layers();
    this.#found = options.ociRuntimes ?? findRuntimes(options.defaultRuntime);
    this.appArmor = new AppArmor(log);
    this.#exits = new Exits(containerd, log, systemClock, supervisor?.stopped);
    this.#stored = new StoredContainers(containerd, (id) => images.topOf(id));
    const nullDevice = `${options.run}/null`;
    this.#nullDevice = offerNullDevice(nullDevice, log);
    this.#containers = new TaskContainers(
      containerd,
      this.#stored,
      this.#exits,
      {
        run: options.run,
        socket: options.address ?? containerdPaths(options).socket,
        cgroups: this.#cgroups,
        ociRuntimes: () => this.ociRuntimes,
        wrap: runtimeWrapper(`${options.root}/oci`, hasMixedControllers(), nullDevice),
        initPath: options.initPath,
        appArmor: this.appArmor,
        shared: options.address !== undefined,
        leftBehind: () => this.sweep(),
      },
      log,
    );
    this.#log = log;
    this.#poll = setInterval(() => this.#updateRuntimes(), RUNTIME_POLL_MS).unref();
    this.#updateRuntimes();
    if (!supervisor) return;
    supervisor.onRestart = () => {
      this.#version = undefined;
      this.sweep();
    };
  }

  get cgroupDriver(): CgroupDriver {
    return this.#cgroups.driver;
  }

  get ociRuntimes(): readonly OciRuntime[] {
    return this.#updateRuntimes();
  }

  #updateRuntimes(): OciRuntime[] {
    return this.#found.map((runtime) => {
      const { name, path, isBundled, minVersion } = runtime;
      if (!isBundled) return runtime;
      const copy =
        this.#copies.get(name) ??
        new PrivateCopy(containerdPaths(this.#options).programs, [name], this.#log, systemClock, minVersion);
      this.#copies.set(name, copy);
      return { name, path: copy.path() ?? path, ...(minVersion && { minVersion }) };
    });
  }

  /**
   * Schedules the cleanup of orphaned tasks and shims. It is needed at startup, and whenever containerd may have exited
   * during the start or deletion of a task.
   */
  sweep(): void {
    this.#sweepAfter(sweepMs);
  }

  #sweepAfter(delays: readonly number[]): void {
    if (this.#disposed) return;
    const sweep = async (isLast: boolean) => {
      const done = await this.#containers.sweepShims().catch((error) => {
        this.#log.warn("failed to clean up orphaned shims", { error: messageOf(error) });
        return false;
      });
      if (!done && isLast && this.#sweeps === timers) this.#sweepAfter([SWEEP_RETRY_MS]);
    };
    for (const timer of this.#sweeps) clearTimeout(timer);
    const timers = delays.map((ms) => setTimeout(sweep, ms, ms === delays.at(-1)).unref());
    this.#sweeps = timers;
  }

  version(): Promise<RuntimeVersion> {
    const runtime = fileIdentity(defaultOciRuntime(this.ociRuntimes)?.path);
    if (runtime !== this.#versionOf) this.#version = undefined;
    this.#versionOf = runtime;
    this.#version ??= this.#readVersion().catch((error: unknown) => {
      this.#version = undefined;
      throw translate(error);
    });
    return this.#version;
  }

  async #readVersion(): Promise<RuntimeVersion> {
    const oci = defaultOciRuntime(this.ociRuntimes);
    const [{ version, revision }, output] = await Promise.all([
      this.#containerd.version.version({}, this.#containerd.call()),
      oci
        ? run(oci.path, ["--version"]).then(
            ({ stdout }) => stdout,
            (error: unknown) => `${oci.name}: ${messageOf(error)}`,
          )
        : "",
    ]);
    return {
      containerd: version,
      containerdCommit: revision,
      runtime: oci?.name ?? "",
      runtimeVersion: /version (\S+)/.exec(output)?.[1] ?? "",
      runtimeCommit: /commit: (\S+)/.exec(output)?.[1] ?? "",
    };
  }

  create(spec: RootfsSpec, after?: Promise<void>): Promise<void> {
    return this.#containers.create(spec, after);
  }

  async start(spec: ContainerSpec): Promise<StartedProcess> {
    await this.#supervisor?.upToDate();
    const started = await this.#containers.start(spec);
    if (this.#cgroups.driver === "systemd") {
      const { resources = {}, ociRuntime = "" } = spec;
      const { unified } = cgroupTrees();
      const isCrun = runtimeNamed(this.ociRuntimes, ociRuntime).name === "crun";
      const assignments = [...scopeCpus(resources, unified), ...(isCrun ? scopeSwap(resources, unified) : [])];
      if (assignments.length > 0) await this.#setScopeProperties(scopeNamed(spec.id), assignments);
    }
    return this.#withReason(spec.id, started);
  }

  async adopt(id: string): Promise<StartedProcess | undefined> {
    try {
      const started = await this.#containers.adopt(id);
      return started && this.#withReason(id, started);
    } catch (error) {
      throw translate(error);
    }
  }

  /**
   * Adds OOM kills to a process's exit status. systemd may remove a scope, with its OOM counter, before the counter is
   * read, so the kernel log is consulted as well.
   */
  #withReason(id: string, started: StartedProcess): StartedProcess {
    const log = this.#oomLog;
    if (!log) return started;
    const { pid } = started;
    const exit = started.exit.then((status) => {
      const mayBe = !status.oomKilled && status.exitCode !== 0;
      return mayBe && log.wasKilled(scopeNamed(id), pid) ? { ...status, oomKilled: true } : status;
    });
    return { ...started, exit };
  }

  expectExec(): void {
    expectMove();
  }

  exec(id: string, spec: ExecSpec): Promise<StartedProcess> {
    return this.#containers.exec(id, spec);
  }

  remove(id: string): Promise<void> {
    return this.#containers.remove(id);
  }

  async list(): Promise<ListedContainer[]> {
    try {
      return await this.#containers.list();
    } catch (error) {
      throw translate(error);
    }
  }

  check(spec: ContainerSpec): Promise<void> {
    return this.#containers.check(spec);
  }

  async madeFrom(): Promise<{ id: string; imageId: string }[]> {
    return this.#options.address === undefined ? [] : await this.#stored.madeFrom();
  }

  end(id: string): Promise<void> {
    return this.#containers.end(id);
  }

  /** Retries while containerd restarts, because a container that misses its stop signal is killed after the timeout. */
  async kill(id: string, signal: number, options: { all?: boolean; execId?: string } = {}): Promise<void> {
    const { all = false, execId = "" } = options;
    const deadline = systemClock.steady() + RECONNECT_TIMEOUT_MS;
    await this.#call(async (call) => {
      const kill = () => this.#containerd.tasks.kill({ containerId: id, execId, signal, all }, call);
      const shouldRetry = (error: unknown) =>
        grpcCodeOf(error) === status.UNAVAILABLE && !this.#disposed && systemClock.steady() <= deadline;
      const attempt = () =>
        this.#signals.run(kill).catch((error) => {
          if (execId === "" && isRuntimeMissing(error)) return this.#containers.signalDirectly(id, signal, all);
          throw error;
        });
      await retryOnError<unknown>(attempt, { clock: systemClock, delayMs: 50, shouldRetry });
    });
  }

  async resize(id: string, width: number, height: number, execId = ""): Promise<void> {
    await this.#call((call) => this.#containerd.tasks.resizePty({ containerId: id, execId, width, height }, call));
  }

  /**
   * Waits for starting execs: one that is frozen during its start blocks the shim, which then cannot even unpause the
   * container.
   */
  async pause(id: string): Promise<void> {
    await this.#containers.betweenExecs(id, () =>
      this.#call((call) => this.#containerd.tasks.pause({ containerId: id }, call)),
    );
  }

  async unpause(id: string): Promise<void> {
    await this.#call((call) => this.#containerd.tasks.resume({ containerId: id }, call));
  }

  async update(id: string, resources: Resources, former: Resources = {}): Promise<void> {
    const wanted = resourcesAny(ociResources(resources));
    await this.#call((call) => this.#containerd.tasks.update({ containerId: id, resources: wanted }, call));
    const { cgroupsPath } = (await this.#stored.specOf(id)).linux;
    const { cpuQuota = 0, pidsLimit = 0 } = resources;
    // crun cannot express "no limit".
    if (pidsLimit < 0) liftPidsLimit(cgroupOf(cgroupsPath));
    if (cpuQuota < 0) liftCpuQuota(cgroupOf(cgroupsPath));
    updateIoRules(cgroupOf(cgroupsPath), former, resources);
    const scope = scopeOf(cgroupsPath);
    if (scope) await this.#setScopeProperties(scope, scopeAssignments(resources, cgroupTrees().unified));
  }

  /**
   * Notifies systemd of limits that are already set in the cgroup. A failure is only logged, because the limits still
   * apply until systemd reloads its units.
   */
  async #setScopeProperties(scope: string, assignments: readonly string[]): Promise<void> {
    const args = ["set-property", "--runtime", scope, ...assignments];
    await run("systemctl", args, { timeout: CALL_TIMEOUT_MS }).catch((error) => {
      // The scope is gone if its container has already exited.
      if (/Unit \S+ not (found|loaded)/.test(messageOf(error))) return;
      this.#log.warn("failed to pass a container's limits to systemd", { scope, error: messageOf(error) });
    });
  }

  async stats(id: string): Promise<ProcessStats> {
    return readStats(cgroupOf((await this.#stored.specOf(id)).linux.cgroupsPath));
  }

  async pids(id: string): Promise<number[]> {
    const { processes } = await this.#call((call) => this.#containerd.tasks.listPids({ containerId: id }, call));
    return processes.map(({ pid }) => pid);
  }

  async cgroupPids(id: string): Promise<number[]> {
    const spec = await this.#stored.findSpec(id);
    return spec ? cgroupProcesses(cgroupOf(spec.linux.cgroupsPath)) : [];
  }

  async #call<T>(job: (call: ReturnType<Containerd["call"]>) => Promise<T>): Promise<T> {
    try {
      return await job(this.#containerd.call({ timeoutMs: CALL_TIMEOUT_MS }));
    } catch (error) {
      throw translate(error);
    }
  }

  /** Counter that makes the mount points of layer views unique. */
  #views = 0;

  /**
   * A running container is accessed through its process's root, including its mounts. For a stopped one, the layers are
   * mounted.
   */
  async withRootfs<T>(id: string, fn: (path: string) => Promise<T>, options: { running?: boolean } = {}): Promise<T> {
    const pid = await this.#containers.runningPid(id);
    if (pid !== undefined) return await withRootOf(pid, fn);
    if (options.running) throw conflict(`container ${id} is not running`);
    return await this.#rootfs.run(id, async () => {
      const [layer] = await this.#stored.mountsOf(id);
      if (!layer) throw new Error(`container ${id} has no root file system`);
      return await this.#mountedAt(id, (path) => mountSnapshot(layer, path), fn);
    });
  }

  /** Also works for a running container, but excludes its mounts. */
  async withLayers<T>(id: string, fn: (path: string) => Promise<T>): Promise<T> {
    const layers = await this.#stored.layersOf(id);
    return await this.#mountedAt(`${id}.${++this.#views}`, (path) => mountReadOnly(layers, path), fn);
  }

  async #mountedAt<T>(name: string, mountAt: (path: string) => void, fn: (path: string) => Promise<T>): Promise<T> {
    const path = `${this.#options.run}/rootfs/${name}`;
    mkdirSync(path, { recursive: true, mode: 0o700 });
    try {
      mountAt(path);
      try {
        return await fn(path);
      } finally {
        await unmountAsync(path);
      }
    } finally {
      rmdirSync(path);
    }
  }

  async mountImage(id: string, imageId: string, place: string): Promise<void> {
    const [layer] = await viewOf(this.#containerd, await this.#stored.mountedTop(id, imageId));
    if (!layer) throw new Error(`image ${imageId} has no files`);
    mountWith(layer.type, layer.source, place, [...layer.options, "ro"]);
  }

  async userOf(id: string, user: string): Promise<{ uid: number; gid: number }> {
    const { uid, gid } = await this.#stored.userOf(id, user);
    return { uid, gid };
  }

  async changes(id: string): Promise<FileChange[]> {
    return await changesOf(await this.#stored.layersOf(id));
  }

  async writableSize(id: string): Promise<number> {
    const [upper] = await this.#stored.layersOf(id);
    if (upper === undefined) return 0;
    return initFilesIn(upper)
      .values()
      .reduce((rest, size) => Math.max(0, rest - size), await layerSize(upper));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#disposed = true;
    clearInterval(this.#poll);
    for (const timer of this.#sweeps) clearTimeout(timer);
    await this.#containers.cleared();
    this.#exits.dispose();
    this.#containers.dispose();
    this.#nullDevice[Symbol.dispose]();
    await this.#supervisor?.[Symbol.asyncDispose]();
    this.#containerd.close();
    // Only empty cgroups are removed, so running containers keep theirs. Slices belong to systemd.
    if (this.#cgroups.driver === "cgroupfs") removeCgroups(this.#cgroups.parent);
  }
}
