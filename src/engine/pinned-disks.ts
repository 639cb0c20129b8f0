/** Watches the free space behind pinned host paths. A full one is no disk pressure, since it hinders no other task. */
import { statfs } from "node:fs/promises";
import { posix } from "node:path";
import type { PinnedDirectory } from "#proto/docker/swarmkit/objects_pb.js";
import type { Clock } from "../base/time/clock.ts";
import { awaitNetworkFs } from "../kernel/mounts/network-fs.ts";
import type { DataDisk, DiskUsage } from "./disk-pressure.ts";

const POLL_MS = 15_000;

export interface PinnedDisk extends DataDisk {
  readonly freeInodes: number;
  /** 0 if the file system has no fixed number. */
  readonly totalInodes: number;
}

async function usageOfPath(path: string): Promise<DiskUsage> {
  await awaitNetworkFs([path]);
  return await statfs(path);
}

export class PinnedDisks {
  readonly #clock: Clock;
  readonly #usageOf: (path: string) => Promise<DiskUsage>;
  readonly #disks = new Map<string, PinnedDisk>();
  /** A file system that hangs is asked only once. */
  readonly #checks = new Map<string, Promise<void>>();
  #paths: readonly string[] = [];
  #stopPolling: (() => void) | undefined;

  constructor(clock: Clock, usageOf = usageOfPath) {
    this.#clock = clock;
    this.#usageOf = usageOf;
  }

  /** Takes all of this node's pinned directories. Those of bind mounts and of volumes with a `device` are watched. */
  watch(directories: readonly Pick<PinnedDirectory, "source" | "device">[]): void {
    const paths = directories
      .map(({ source, device }) => device || source)
      .filter((path) => /^\/(?!\/|dev\/)/.test(path));
    this.#paths = [...new Set(paths.map((path) => posix.resolve(path)))].sort();
    for (const path of this.#disks.keys()) if (!this.#paths.includes(path)) this.#disks.delete(path);
    if (this.#paths.length > 0) {
      this.#stopPolling ??= this.#clock.every(POLL_MS, () => void this.check());
      return;
    }
    this.#stopPolling?.();
    this.#stopPolling = undefined;
  }

  /** The result of the last check, with one path for each file system. They are distinguished by their size and use. */
  get disks(): PinnedDisk[] {
    const all = this.#paths.flatMap((path) => this.#disks.get(path) ?? []);
    return [...Map.groupBy(all, ({ total, free }) => `${total} ${Math.round(free / 2 ** 26)}`).values()].flatMap(
      ([first]) => first ?? [],
    );
  }

  /** Never rejects. */
  async check(): Promise<void> {
    for (const path of this.#paths) {
      if (!this.#checks.has(path))
        this.#checks.set(
          path,
          this.#measure(path).finally(() => this.#checks.delete(path)),
        );
    }
    await Promise.all(this.#checks.values());
  }

  async #measure(path: string): Promise<void> {
    const usage = await this.#usageOf(path).catch(() => undefined);
    this.#disks.delete(path);
    if (!usage || usage.blocks === 0 || !this.#paths.includes(path)) return;
    const { bsize, blocks, bavail, files, ffree } = usage;
    this.#disks.set(path, { path, free: bavail * bsize, total: blocks * bsize, freeInodes: ffree, totalInodes: files });
  }
}
