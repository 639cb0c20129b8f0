/** Keeps one managed plugin running while it is enabled. Like any container, its process outlives the daemon. */
import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Mutex, orAbort } from "../../base/async.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { Backoff } from "../../base/time/backoff.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { bindMount, makeShared, mountPointsIn, unmount } from "../../kernel/mounts/mount.ts";
import { mountHolding } from "../../kernel/mounts/mount-table.ts";
import type { Runtime, StartedProcess } from "../../runtime/types.ts";
import { connectBackoff, dialPlugin } from "./client.ts";
import type { ManagedDriver } from "./drivers.ts";
import { mountSource } from "./mount-source.ts";
import { isDeadPath } from "./plugin-mounts.ts";
import { hostPathOf, pluginContainerId, pluginSpec } from "./spec.ts";
import type { PluginRecord } from "./store.ts";

const STOP_TIMEOUT_MS = 10_000;
const SIGTERM = 15;
const restartBackoff = { firstMs: 100, maxMs: 30_000 };
/** A plugin that has run this long is restarted without delay. */
const STABLE_MS = 10_000;
const MAX_LINE = 2_000;

export interface SupervisorHost {
  readonly runtime: Runtime;
  readonly clock: Clock;
  readonly log: Logger;
  /** `dir` holds the files of all plugins, and `socketDir` their sockets. */
  readonly dir: string;
  readonly socketDir: string;
  readonly dockerRoot: string;
  /** Aborted when the daemon stops. */
  readonly signal: AbortSignal;
  hostname(): string;
  /** Called once the dead mounts of an exited plugin have been detached. */
  exited(name: string): void;
}

export class ManagedPlugin implements ManagedDriver {
  record: PluginRecord;
  /** Serializes the commands for this plugin. */
  readonly lock = new Mutex();
  readonly dir: string;
  readonly #host: SupervisorHost;
  readonly #socketDir: string;
  readonly #id: string;
  readonly #log: Logger;
  #process: StartedProcess | undefined;
  #supervision: { readonly stop: AbortController; readonly done: Promise<void> } | undefined;
  #lastLine = "";

  constructor(record: PluginRecord, host: SupervisorHost) {
    const { Id, Name } = record.plugin;
    this.record = record;
    this.dir = join(host.dir, Id);
    this.#host = host;
    // The ID is shortened, because a socket's path is limited to 107 bytes.
    this.#socketDir = join(host.socketDir, Id.slice(0, 12));
    this.#id = pluginContainerId(Id);
    this.#log = host.log.with({ plugin: Name });
  }

  get name(): string {
    return this.record.plugin.Name;
  }

  get isEnabled(): boolean {
    return this.record.plugin.Enabled;
  }

  get address(): { path: string } {
    return { path: join(this.#socketDir, this.record.plugin.Config.Interface.Socket) };
  }

  hostPath(path: string): string {
    return hostPathOf(this.record.plugin, this.dir, path);
  }

  #sourceOf(source: string): string {
    const path = mountSource(source, this.#host);
    if (path !== source) mkdirSync(path, { recursive: true, mode: 0o700 });
    return path;
  }

  /** Unmounts dead FUSE mounts. A restarted plugin cannot mount over them, and might then forget those volumes. */
  async #detachDead(): Promise<void> {
    for (const at of mountPointsIn(this.dir).reverse()) if (await isDeadPath(at)) unmount(at);
    this.#host.exited(this.name);
  }

  async #launch(): Promise<StartedProcess> {
    const { runtime } = this.#host;
    const { plugin } = this.record;
    await this.#detachDead();
    const shared = join(this.dir, "propagated-mount");
    if (plugin.Config.PropagatedMount !== "") {
      mkdirSync(shared, { recursive: true, mode: 0o755 });
      const holder = mountHolding(shared, readFileSync("/proc/self/mountinfo", "utf8"));
      if (!/\bshared:/.test(holder?.fields ?? "")) {
        if (holder?.at !== shared) bindMount(shared, shared, { recursive: true });
        makeShared(shared);
      }
    }
    removeTree(this.#socketDir);
    mkdirSync(this.#socketDir, { recursive: true, mode: 0o700 });
    const place = { dir: this.dir, socketDir: this.#socketDir, hostname: this.#host.hostname() };
    this.#lastLine = "";
    return this.#follow(
      await runtime.start(pluginSpec(plugin, { ...place, sourceOf: (mount) => this.#sourceOf(mount) })),
    );
  }

  #follow(process: StartedProcess): StartedProcess {
    if (this.#process === process) return process;
    this.#process = process;
    process.io.onOutput(({ data }) => {
      for (const line of data.toString().split("\n").filter(Boolean)) {
        this.#lastLine = line.slice(0, MAX_LINE);
        this.#log.info("a plugin's output", { line: this.#lastLine });
      }
    });
    return process;
  }

  async #adopt(): Promise<StartedProcess | undefined> {
    const process = this.#process ?? (await this.#host.runtime.adopt(this.#id));
    return process && this.#follow(process);
  }

  /** Starts the process and waits until it listens. Returns false if it is still starting. */
  async start(timeoutMs: number): Promise<boolean> {
    const { clock, signal } = this.#host;
    const process = await this.#launch();
    using limit = timeLimit(clock, timeoutMs, signal);
    const exited = new AbortController();
    void process.exit.then(() => exited.abort());
    const either = AbortSignal.any([limit.signal, exited.signal]);
    for (const backoff = new Backoff(clock, connectBackoff); !either.aborted;) {
      const socket = await dialPlugin(this.address, either).catch(() => backoff.wait(either).catch(() => {}));
      socket?.destroy();
      if (socket) return true;
    }
    if (!exited.signal.aborted) return false;
    await process.io.drained;
    const { exitCode } = await process.exit;
    throw new SkeinError("internal", `it exited with code ${exitCode}${this.#lastLine && `: ${this.#lastLine}`}`);
  }

  /** Adopts or starts the process, and restarts it whenever it exits. */
  supervise(): void {
    const stop = new AbortController();
    this.#supervision ??= { stop, done: this.#keepRunning(AbortSignal.any([stop.signal, this.#host.signal])) };
  }

  async #keepRunning(signal: AbortSignal): Promise<void> {
    const { clock } = this.#host;
    const backoff = new Backoff(clock, restartBackoff);
    while (!signal.aborted) {
      const began = clock.steady();
      try {
        const process = (await this.#adopt()) ?? (await this.#launch());
        const { exitCode } = await orAbort(process.exit, signal);
        this.#log.warn("a plugin has exited; restarting it", { exitCode });
        await this.#host.runtime.remove(this.#id);
        this.#process = undefined;
        await this.#detachDead();
      } catch (error) {
        if (!signal.aborted) this.#log.warn("failed to start a plugin; will retry", { error: messageOf(error) });
      }
      if (clock.steady() - began >= STABLE_MS) backoff.reset();
      await backoff.wait(signal).catch(() => {});
    }
  }

  /** Ends the supervision and the process, if there are any. */
  async stop(): Promise<void> {
    const { runtime, clock } = this.#host;
    this.#supervision?.stop.abort();
    await this.#supervision?.done;
    this.#supervision = undefined;
    const process = await this.#adopt();
    if (process) {
      using limit = timeLimit(clock, STOP_TIMEOUT_MS);
      // Ignore a failure, because the process may have exited already.
      await runtime.kill(this.#id, SIGTERM).catch(() => {});
      await orAbort(process.exit, limit.signal).catch(() => {});
    }
    await runtime.remove(this.#id);
    this.#process = undefined;
    await this.#detachDead();
    const shared = join(this.dir, "propagated-mount");
    // Keep the directory mounted if a volume is still mounted below it, because a container may be using it.
    if (mountPointsIn(shared).every((at) => at === shared)) unmount(shared);
    removeTree(this.#socketDir);
  }
}
