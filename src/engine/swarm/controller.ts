/**
 * The task controller: runs one task as a container on this host.
 *
 *   prepare    create the networks, pull the image, create the container
 *   start      start it, wait until it is healthy and listening, announce it to all nodes
 *   wait       wait until it exits or becomes unhealthy
 *   shutdown   withdraw it from all nodes, drain its connections, stop it gracefully
 *
 * `readiness-drain.ts` ensures that no connection is dropped during these steps. Every step is idempotent, so after a
 * daemon restart the same calls adopt a container that kept running.
 */

import type { LogSubscriptionOptions } from "#proto/docker/swarmkit/logbroker_pb.js";
import type { StartCheck, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { type DatabaseStatus, type Mount, Mount_Type, type MountStatus } from "#proto/docker/swarmkit/types_pb.js";
import { orAbort } from "../../base/async.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import type { TemplateValue } from "../../base/template.ts";
import { sleep } from "../../base/time/clock.ts";
import type { TaskCheck } from "../../swarm/calls/check-calls.ts";
import { versionKey } from "../../swarm/manager/deciding/records/revision.ts";
import { awaitsClient } from "../../swarm/specs/one-off.ts";
import { taskContainerName } from "../../swarm/specs/templates.ts";
import {
  type Dependencies,
  type StartVerdict,
  type TaskController,
  TaskFailed,
  type TaskLogLine,
  TaskRetry,
} from "../../swarm/types.ts";
import { isAccessTask } from "../../swarm/volumes/access.ts";
import type { ContainerDefaults } from "../defaults.ts";
import type {
  ContainerCreate,
  ContainerStatus,
  Containers,
  Events,
  Images,
  PinnedDirectories,
  TaskExtras,
  Volumes,
} from "../types.ts";
import { taskAttachments, taskPolicy } from "./attachments.ts";
import { awaitClient } from "./await-client.ts";
import { containerCreate } from "./container.ts";
import { probeResult, secretTexts, UNHEALTHY } from "./failure-reason.ts";
import type { SwarmNetworks } from "./networks.ts";
import {
  announce,
  announceStarting,
  announceWhenReady,
  awaitPredecessorPorts,
  boundHostPorts,
  closedPortsOf,
  hasServiceDiscovery,
  type TrafficHost,
  withdraw,
} from "./readiness-drain.ts";
import { secretFiles, secretOf } from "./secret-files.ts";
import { checkPinnedFiles, requirePinnedFiles } from "./start-check.ts";
import { type DatabaseHost, TaskDatabases } from "./task-databases.ts";
import { type DevicePolicy, withDevices } from "./task-devices.ts";
import { taskFailure } from "./task-failure.ts";
import { type Verdict, verdict, watchFailingCheck } from "./task-health.ts";
import { ensureImage, exactImage, type PeerImages } from "./task-image.ts";
import { engineLogOptions, logAttrs, logLine } from "./task-io.ts";
import { TASK_LABEL } from "./task-label.ts";
import {
  missingVolumes,
  mountStatus,
  pinnedTargets,
  refuseSuperseded,
  requireVolumes,
  withStaging,
} from "./task-mounts.ts";

/** The parts of the engine that the controller uses. */
export interface TaskHost extends TrafficHost, DatabaseHost {
  readonly containers: Containers;
  readonly images: Images;
  readonly volumes: Pick<Volumes, "inspect">;
  readonly transfers: Parameters<typeof withStaging>[0] & Parameters<typeof refuseSuperseded>[0];
  readonly pinnedDirectories: PinnedDirectories;
  readonly peerImages: PeerImages;
  readonly devices: DevicePolicy;
  readonly defaults: Pick<ContainerDefaults, "stopTimeout">;
  readonly events: Events;
  readonly networks: Pick<SwarmNetworks, "attachments" | "renew">;
}

const RESTART_POLL_MS = 50;

const isCode = (error: unknown, ...codes: string[]): boolean =>
  error instanceof SkeinError && codes.includes(error.code);

export class ContainerController implements TaskController {
  readonly #host: TaskHost;
  readonly #dependencies: Dependencies;
  /** The task's container spec, with its templates expanded. */
  readonly #spec: ContainerSpec;
  readonly #context: TemplateValue;
  readonly #name: string;
  readonly #closed = new AbortController();
  readonly #databases: TaskDatabases;
  #task: Task;
  #containerId = "";
  /** The reason, if the controller itself is stopping the container. */
  #cause = "";
  /** The current run of the container is known to be in service discovery. */
  #isAdmitted = false;
  #neverPassed = false;
  #failedProbe: ContainerStatus["lastProbe"];
  #last: ReturnType<TaskController["status"]>;

  constructor(host: TaskHost, task: Task, spec: ContainerSpec, context: TemplateValue, dependencies: Dependencies) {
    this.#host = host;
    this.#task = task;
    this.#spec = spec;
    this.#context = context;
    this.#dependencies = dependencies;
    this.#name = taskContainerName(task);
    this.#databases = new TaskDatabases(host, task);
  }

  async update(task: Task): Promise<void> {
    this.#task = task;
  }

  async relabel(task: Task): Promise<void> {
    this.#task = task;
    const state = this.#find();
    if (state) await this.#host.containers.setPolicy(state.id, taskPolicy(task));
  }

  async checkStart(call: "prepare" | "start"): Promise<StartVerdict | undefined> {
    const { startCheck, writerCheck } = this.#task;
    const container = (startCheck || writerCheck) && this.#find();
    // After a restart of the daemon, the container may be running already.
    if (container && container.status !== "created") return undefined;
    const verdict = startCheck && (await this.#checkFiles(startCheck));
    if (!container || (verdict && "hold" in verdict)) return verdict;
    const hold = await this.#databases.obstacle(this.#task, container.id, call === "start");
    return hold === undefined ? verdict : { hold };
  }

  async #checkFiles(check: StartCheck): Promise<StartVerdict | undefined> {
    const { volumes, pinnedDirectories } = this.#host;
    if (!isAccessTask(this.#task))
      return checkPinnedFiles(pinnedDirectories, check, await missingVolumes(volumes, this.#task, this.#spec));
    await requireVolumes(volumes, this.#task, this.#spec);
    return requirePinnedFiles(pinnedDirectories, check);
  }

  onDatabase(report: (status: DatabaseStatus) => void): void {
    this.#databases.onChange(report);
  }

  #watchDatabases(id: string): void {
    const { mounts } = this.#task.status ?? {};
    const isData = ({ type, source, readonly }: Mount) =>
      !readonly && type !== Mount_Type.TMPFS && !mounts?.specialFiles.includes(source);
    this.#databases.watch(id, !mounts || mounts.imageVolumes.length > 0 || this.#spec.mounts.some(isData));
  }

  #noteWrittenFiles(): void {
    for (const directory of this.#task.startCheck?.directories ?? []) this.#host.pinnedDirectories.lookAgain(directory);
  }

  async prepare(signal: AbortSignal): Promise<void> {
    const { containers, networks } = this.#host;
    if (this.#find()) return;
    const attachments = await networks.attachments(this.#task, signal);
    const files = secretFiles(this.#task, this.#spec, this.#dependencies, this.#context);
    const imageId = await ensureImage(this.#host, this.#spec, this.#task.serviceAnnotations?.labels, signal);
    refuseSuperseded(this.#host.transfers, this.#task);
    await requireVolumes(this.#host.volumes, this.#task, this.#spec);
    signal.throwIfAborted();
    try {
      const spec = withStaging(this.#host.transfers, this.#task, this.#spec);
      const { Id } = await containers.create(this.#request(spec, { attachments, files }, imageId));
      this.#containerId = Id;
    } catch (error) {
      // A name conflict is fine if this task's container was created before the daemon restarted.
      if (!(isCode(error, "conflict") && this.#find())) throw error;
    }
  }

  #request(spec: ContainerSpec, extras: Omit<TaskExtras, "policy">, imageId: string | undefined): ContainerCreate {
    const plain = containerCreate(this.#task, spec, {
      ...extras,
      policy: taskPolicy(this.#task),
      version: versionKey(this.#task.spec, this.#task.serviceAnnotations),
      pinnedTargets: pinnedTargets(this.#task, spec),
    });
    return { ...withDevices(plain, this.#task, this.#host.devices), ...(imageId && { imageId }) };
  }

  /** A dry run of `prepare` and `start`. Returns what would fail. */
  async check({ fetch, incoming }: TaskCheck, signal: AbortSignal): Promise<string[]> {
    const host = this.#host;
    const task = this.#task;
    const spec = this.#spec;
    const imageId = fetch
      ? await ensureImage(host, spec, task.serviceAnnotations?.labels, signal)
      : await exactImage(host, spec);
    try {
      const attachments = taskAttachments(task, new Map());
      const files = secretFiles(task, spec, this.#dependencies, this.#context);
      await requireVolumes(host.volumes, task, spec);
      const request = this.#request(spec, { attachments, files }, imageId);
      return await host.containers.check(request, { hasImage: fetch || imageId !== undefined, incoming });
    } catch (error) {
      return [messageOf(error)];
    }
  }

  async mounts(): Promise<MountStatus | undefined> {
    const state = this.#find();
    if (!state) return undefined;
    const mounts = await this.#host.containers.mounts(state.id);
    return { ...mountStatus(this.#task, this.#spec, mounts), database: this.#databases.status };
  }

  async start(
    signal: AbortSignal,
    report: (failingCheck: string) => void = () => {},
    awaitedPorts: () => readonly number[] = () => [],
  ): Promise<"completed" | undefined> {
    const { containers, networks } = this.#host;
    const before = this.#state();
    if (!before) throw new TaskFailed(`No such container: ${this.#name}`);
    if (before.status === "created") {
      if (awaitsClient(this.#task.serviceAnnotations)) await awaitClient(this.#host, before.id, signal);
      using _ = await networks.renew(this.#task, signal);
      try {
        // The labels may have changed while the container was being created.
        await this.relabel(this.#task);
        await containers.start(before.id, { isChecked: true });
      } catch (error) {
        throw new TaskFailed(`starting container failed: ${messageOf(error)}`, this.#state()?.exitCode || undefined);
      } finally {
        this.#databases.endStart();
      }
    }
    this.#watchDatabases(before.id);
    do {
      await this.#healthy(signal, report);
      const starting = { id: before.id, isRunning: () => this.isRunning(), awaitedPorts, report };
      const failure = await awaitPredecessorPorts(this.#host, this.#task, starting, signal);
      if (failure) await this.#stopFor(failure, signal);
      if (hasServiceDiscovery(this.#task) && this.isRunning())
        await announceWhenReady(this.#host, this.#task, before.id, () => this.isRunning(), signal);
      this.#isAdmitted = true;
    } while (await this.#wasRestarted(signal));
    if (this.isRunning()) return undefined;
    // The container has already exited. Report its result instead of RUNNING, which would make the managers stop the
    // task's predecessor. The health status cannot decide this, because a container that exited while the daemon was
    // down has none.
    await this.wait(signal);
    return "completed";
  }

  /**
   * Waits for a `docker restart` in progress, and returns whether it left the container running. The task continues
   * then: if it ended, its replacement would run beside the restarted container, on the same volumes.
   */
  async #wasRestarted(signal: AbortSignal): Promise<boolean> {
    if (!this.#state()?.restartRequested) return false;
    this.#isAdmitted = false;
    while (this.#state()?.restartRequested) await sleep(this.#host.clock, RESTART_POLL_MS, signal);
    return this.isRunning();
  }

  /** Resolves when the container is healthy, has no health check, or has exited. */
  async #healthy(signal: AbortSignal, report: (failingCheck: string) => void): Promise<void> {
    const health = this.#state()?.health;
    if (health === undefined || health === "healthy") return;
    if (health === "starting") await announceStarting(this.#host, this.#task, this.#containerId);
    using _ = watchFailingCheck(
      this.#host.clock,
      () => this.#state(),
      (probe) => {
        try {
          report(probeResult(probe, secretTexts(this.#secrets(), this.#spec.env)));
        } catch (error) {
          // Output is left out unless the task's secrets can be redacted from it.
          this.#host.log.debug("failed to report a health check's output", { error });
        }
      },
    );
    this.#neverPassed = (await this.#verdict(() => true, signal)) === "unhealthy";
    if (!this.#neverPassed) return;
    this.#markUnhealthy();
    await this.#stopFor(UNHEALTHY, signal);
  }

  #verdict(accepts: (verdict: Verdict) => boolean, signal: AbortSignal): Promise<Verdict> {
    const own = AbortSignal.any([signal, this.#closed.signal]);
    return verdict(this.#host.events, this.#containerId, () => this.#state(), accepts, own);
  }

  /** Stops the container and fails the task with this cause. */
  async #stopFor(cause: string, signal: AbortSignal): Promise<void> {
    this.#cause = cause;
    await this.shutdown(signal);
    throw await this.#failure(this.#state()?.exitCode ?? 0, cause);
  }

  closedPorts(ports: readonly number[]): number[] {
    const state = ports.length > 0 ? this.#find() : undefined;
    return state ? closedPortsOf(this.#host, state.id, ports) : [];
  }

  #markUnhealthy(): void {
    this.#cause = UNHEALTHY;
    this.#failedProbe = this.#state()?.lastProbe;
  }

  #secrets(): Uint8Array[] {
    return this.#spec.secrets.map(
      ({ secretId }) => secretOf(this.#task, this.#dependencies, secretId).spec?.data ?? new Uint8Array(),
    );
  }

  #failure(code: number, cause: string): Promise<TaskFailed> {
    const task = this.#task;
    const spec = this.#spec;
    const secrets = () => this.#secrets();
    return taskFailure(this.#host, {
      task,
      spec,
      container: this.#state(),
      code,
      cause,
      wasStarting: this.#neverPassed,
      probe: this.#failedProbe,
      secrets,
    });
  }

  async wait(signal: AbortSignal, setEnding: (ending: boolean) => void = () => {}): Promise<void> {
    const { containers, log } = this.#host;
    const state = this.#state();
    if (!state) throw new TaskFailed(`No such container: ${this.#name}`);
    this.#watchDatabases(state.id);
    const done = new AbortController();
    const own = AbortSignal.any([signal, done.signal, this.#closed.signal]);
    if (this.isRunning()) setEnding(state.health === "unhealthy");
    const healthWatch = this.#watchHealth(own, () => setEnding(true)).catch((error) => {
      if (!own.aborted) log.warn("failed to monitor a task's health", { task: this.#task.id, error });
    });
    try {
      const { exit, processExit } = containers.wait(state.id, "not-running", own);
      if (processExit) {
        await orAbort(Promise.race([exit, processExit.catch(() => exit)]), signal);
        if (!this.#state()?.restartRequested) setEnding(true);
      }
      const { StatusCode: code, Error: failure } = await orAbort(exit, signal);
      this.#noteWrittenFiles();
      await this.#databases.finish();
      // Let the shutdown of an unhealthy container finish, so that its reason is reported.
      if (this.#cause) await healthWatch;
      done.abort();
      if (await this.#wasRestarted(signal)) return await this.wait(signal, setEnding);
      if (code !== 0 || failure || this.#cause)
        throw await this.#failure(code, this.#cause || (failure?.Message ?? ""));
    } finally {
      done.abort();
    }
  }

  /** Announces a restarted container once it is healthy, and stops one that turns unhealthy. */
  async #watchHealth(signal: AbortSignal, onUnhealthy: () => void): Promise<void> {
    if (this.#state()?.health === "starting") await announceStarting(this.#host, this.#task, this.#containerId);
    if (
      !this.#isAdmitted &&
      hasServiceDiscovery(this.#task) &&
      (await this.#verdict(() => true, signal)) === "healthy"
    ) {
      await announce(this.#host, this.#task, this.#containerId);
      this.#isAdmitted = true;
    }
    if (this.#state()?.health === undefined) return;
    if ((await this.#verdict((verdict) => verdict !== "healthy", signal)) !== "unhealthy") return;
    this.#markUnhealthy();
    onUnhealthy();
    await this.shutdown(this.#closed.signal);
  }

  async shutdown(signal: AbortSignal): Promise<void> {
    await orAbort(this.#databases.look(), signal);
    do await this.#stop(signal);
    while (await this.#wasRestarted(signal));
    await orAbort(this.#databases.finish(), signal);
    this.#noteWrittenFiles();
    // Wait for plugins to unmount, because the replacement may mount the volume on another node once this task ends.
    const state = this.#find();
    if (state?.isUnmounting) await orAbort(this.#host.containers.wait(state.id, "not-running", signal).exit, signal);
  }

  async #stop(signal: AbortSignal): Promise<void> {
    const { containers } = this.#host;
    const state = this.#find();
    if (!state || state.status === "created" || state.status === "exited" || state.status === "dead") return;
    const grace = this.#spec.stopGracePeriod;
    const usual = grace ? Math.ceil(Number(grace.seconds) + grace.nanos / 1e9) : this.#host.defaults.stopTimeout;
    const timeout = this.#task.stopTimeoutSeconds ?? usual;
    const container = {
      id: state.id,
      hostname: this.#spec.hostname,
      graceMs: timeout * 1000,
      isRunning: () => this.#inspect(state.id)?.status === "running",
      isUnhealthy: () => this.#cause === UNHEALTHY,
    };
    await withdraw(this.#host, this.#task, container, signal);
    try {
      await orAbort(containers.stop(state.id, { timeout, isTaskShutdown: true }), signal);
    } catch (error) {
      if (signal.aborted) throw error;
      // The task is not finished while its container runs. The cause, such as a full disk, may be gone at the next
      // attempt.
      if (this.#state()?.status === "running") throw new TaskRetry(messageOf(error));
      if (!isCode(error, "notFound", "notModified")) throw error;
    }
    this.#state();
  }

  async remove(signal: AbortSignal, { volumes }: { volumes: boolean }): Promise<void> {
    const state = this.#find();
    if (!state) return;
    await this.shutdown(signal);
    this.#state();
    try {
      await this.#host.containers.remove(state.id, { force: true, volumes, keptVolumes: this.#databases.keptVolumes });
    } catch (error) {
      if (!isCode(error, "notFound")) throw error;
    }
  }

  async close(): Promise<void> {
    this.#closed.abort(new Error("the task's controller is closed"));
    this.#databases[Symbol.dispose]();
  }

  isRunning(): boolean {
    const status = this.#find()?.status;
    return status === "running" || status === "paused";
  }

  status(): ReturnType<TaskController["status"]> {
    this.#find();
    return this.#last;
  }

  async *logs(options: LogSubscriptionOptions, signal: AbortSignal): AsyncIterable<TaskLogLine[]> {
    const { containers } = this.#host;
    // The files stay open, so a log that is not followed is read to its end even if the task is removed meanwhile.
    const own = options.follow ? AbortSignal.any([signal, this.#closed.signal]) : signal;
    if (options.follow) await this.#wasStarted(own);
    const state = this.#find();
    if (!state) return;
    const { entries, attributes } = containers.logs(state.id, engineLogOptions(options, own));
    const attrs = logAttrs(attributes);
    for await (const some of entries) yield some.map((entry) => logLine(entry, attrs));
  }

  /**
   * Waits until the container has been started. Following the logs of one that was only created would end immediately.
   */
  async #wasStarted(signal: AbortSignal): Promise<void> {
    const { events } = this.#host;
    const { promise, resolve } = Promise.withResolvers<void>();
    const check = () => {
      const state = this.#find();
      if (state && state.status !== "created") resolve();
    };
    const off = events.stream.on((event) => {
      if (event.type === "container" && event.attributes[TASK_LABEL] === this.#task.id) check();
    });
    try {
      check();
      await orAbort(promise, signal);
    } finally {
      off();
    }
  }

  /** Returns the container's current state, and caches it for `status()`. */
  #state(): ContainerStatus | undefined {
    if (!this.#containerId) return this.#find();
    return this.#inspect(this.#containerId);
  }

  /** Like `#state`, but looks up the container by name if its id is not yet known. Ignores another task's container. */
  #find(): ContainerStatus | undefined {
    if (this.#containerId) return this.#inspect(this.#containerId);
    const state = this.#inspect(this.#name);
    if (!state || state.labels[TASK_LABEL] !== this.#task.id) return undefined;
    this.#containerId = state.id;
    return state;
  }

  #inspect(ref: string): ContainerStatus | undefined {
    try {
      const state = this.#host.containers.state(ref);
      if (state.labels[TASK_LABEL] === this.#task.id) {
        const runs = state.status === "running";
        const ports = runs ? boundHostPorts(this.#host, this.#task, state.id) : (this.#last?.ports ?? []);
        this.#last = { containerId: state.id, pid: state.pid, exitCode: state.exitCode, ports };
      }
      return state;
    } catch (error) {
      if (isCode(error, "notFound")) return undefined;
      throw error;
    }
  }
}
