/** Controls a swarm node in a child process (`crashing-child.ts`). */
import { existsSync, mkdtempSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { Child } from "../../../bench/support/process.ts";
import { readFileIfAny } from "../../../src/base/storage/file.ts";
import { systemClock } from "../../../src/base/time/clock.ts";
import { outputSince } from "../../../src/swarm/store/etcd/files.ts";
import { stopOrphanedEtcd } from "../../../src/swarm/store/etcd/orphans.ts";
import type { LocalNode } from "../../../src/swarm/types.ts";
import { despiteErrors, eventually, HANG_TIMEOUT_MS } from "../../support/wait.ts";

export class NodeProcess implements AsyncDisposable {
  readonly dir = mkdtempSync(join(tmpdir(), "skein-crash-"));
  readonly stateDir = join(this.dir, "swarm");
  readonly addr: string;
  /** The last one that the user has seen. */
  unlockKey = "";
  #child: Child | undefined;
  readonly #program: string;

  /** `checkout` is the version of Skein to run. */
  constructor(addr: string, checkout = "../..") {
    this.addr = addr;
    this.#program = `${checkout}/test/swarm/support/crashing-child.ts`;
  }

  /** A call that hangs fails with the logs of the node and its etcd. */
  async ask<T>(method: string, given?: unknown): Promise<T> {
    this.#child ??= new Child(this.#program, [this.dir, this.addr]);
    const child = this.#child;
    const hang = Promise.withResolvers<never>();
    const cancel = systemClock.after(HANG_TIMEOUT_MS, async () => {
      hang.reject(new Error(`${method} hangs on ${await this.logs()}`));
    });
    return await Promise.race([child.ask<T>(method, given), hang.promise]).finally(cancel);
  }

  /** The address, and the last lines of the node and its etcd. */
  async logs(): Promise<string> {
    const own = (await this.#child?.ask<string[]>("log").catch(() => [])) ?? [];
    return [this.addr, ...own.slice(-30), outputSince(join(this.stateDir, "etcd"), 0).slice(-3_000)].join("\n");
  }

  local = () => this.ask<LocalNode>("local");
  isInactive = async () => (await this.local()).state === "inactive";
  crashedAt = () => readFileIfAny(join(this.dir, "crashed"));

  /** Retries through elections and version conflicts, unless this host crashes. */
  async insist(method: string, given?: unknown): Promise<void> {
    await eventually(
      method,
      despiteErrors(() => this.crashedAt() !== undefined || this.ask(method, given).then(() => true)),
    );
  }

  /** Like a daemon's shutdown. The process is kept for the next start, since loading the code takes long. */
  async stop(): Promise<void> {
    if (this.crashedAt() === undefined) await this.#child?.ask("stop");
    else await this.#exit();
  }

  async #exit(): Promise<void> {
    await this.#child?.[Symbol.asyncDispose]();
    this.#child = undefined;
  }

  async restart(): Promise<void> {
    await this.restartLocked();
    if ((await this.local()).state === "locked") await this.ask("unlock", this.unlockKey);
  }

  async restartLocked(): Promise<void> {
    await this.stop();
    rmSync(join(this.dir, "crashed"), { force: true });
    if (existsSync(`${this.dir}-remains`)) await this.#losePower();
    await this.ask("restore");
  }

  /** Replaces the directory with the remains. etcd's data stays as it is, since etcd syncs it. */
  async #losePower(): Promise<void> {
    const remains = `${this.dir}-remains`;
    await stopOrphanedEtcd(join(this.stateDir, "etcd"), systemClock);
    const [data, kept] = [join(this.stateDir, "etcd/data"), join(remains, "swarm/etcd/data")];
    rmSync(kept, { recursive: true, force: true });
    if (existsSync(data) && existsSync(dirname(kept))) renameSync(data, kept);
    rmSync(this.dir, { recursive: true });
    renameSync(remains, this.dir);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#exit();
    await stopOrphanedEtcd(join(this.stateDir, "etcd"), systemClock);
    for (const dir of [this.dir, `${this.dir}-remains`]) rmSync(dir, { recursive: true, force: true });
  }
}
