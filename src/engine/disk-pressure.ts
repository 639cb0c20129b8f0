/** Detects disk pressure: the data root is nearly full. Managers use this node condition for scheduling. */
import { statfs } from "node:fs/promises";
import { Emitter } from "../base/async.ts";
import type { Clock } from "../base/time/clock.ts";
import type { Logger } from "../base/log.ts";

const POLL_MS = 2_000;
const MIB = 2 ** 20;
/**
 * The threshold is absolute, because a small share of a large disk is plenty. It is twice the space that image pulls
 * leave free.
 */
const MIN_BYTES = 1024 * MIB;
const MIN_INODES = 10_000;
/** On a small file system, this share is the threshold instead. */
const MIN_SHARE = 0.1;
/**
 * Pressure ends only when `RECOVERY_FACTOR` times the threshold has been free for `RECOVERY_MS`. This hysteresis
 * matters because each change opens a new session with a manager.
 */
const RECOVERY_FACTOR = 1.5;
const RECOVERY_MS = 10_000;

export interface DiskUsage {
  readonly bsize: number;
  readonly blocks: number;
  readonly bavail: number;
  readonly files: number;
  readonly ffree: number;
}

/** The size of the file system that has `path`, and how much of it is available, in bytes. */
export interface DataDisk {
  readonly path: string;
  readonly free: number;
  readonly total: number;
}

/** Describes the shortage, if any. A file system that reports no total, as btrfs does for inodes, has no threshold. */
function shortageOf({ bsize, blocks, bavail, files, ffree }: DiskUsage, factor: number): string | undefined {
  const bytes = Math.min(MIN_BYTES, blocks * bsize * MIN_SHARE);
  const inodes = Math.min(MIN_INODES, files * MIN_SHARE);
  const mebibytes = (count: number) => `${Math.floor(count / MIB)} MiB`;
  if (bavail * bsize < bytes * factor)
    return `${mebibytes(bavail * bsize)} free, ${mebibytes(bytes * RECOVERY_FACTOR)} needed`;
  return ffree < inodes * factor ? `${ffree} inodes free, ${Math.ceil(inodes * RECOVERY_FACTOR)} needed` : undefined;
}

interface DiskAccess {
  readonly usageOf?: (dir: string) => Promise<DiskUsage>;
  /** Deletes some dispensable files in the first directory. Resolves to false if there were none. */
  readonly reclaim?: () => Promise<boolean>;
}

export class DiskPressure implements Disposable {
  readonly #dirs: readonly string[];
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #usageOf: (dir: string) => Promise<DiskUsage>;
  readonly #reclaim: () => Promise<boolean>;
  readonly #changed: Emitter<void>;
  readonly #cancelPoll: () => void;
  #pressure: { readonly problem: string; readonly seenAt: number } | undefined;
  #isChecking = false;
  #disks: readonly DataDisk[] = [];

  /** `dirs` may be on different file systems. */
  constructor(
    dirs: readonly string[],
    clock: Clock,
    log: Logger,
    { usageOf = statfs, reclaim = async () => false }: DiskAccess = {},
  ) {
    this.#dirs = dirs;
    this.#clock = clock;
    this.#log = log;
    this.#usageOf = usageOf;
    this.#reclaim = reclaim;
    this.#changed = new Emitter((error) => log.error("a listener for disk pressure failed", { error }));
    this.#cancelPoll = clock.every(POLL_MS, () => void this.check());
  }

  /** Undefined without pressure. */
  get problem(): string | undefined {
    return this.#pressure?.problem;
  }

  /** The result of the last check. File systems are distinguished by their size. */
  get disks(): readonly DataDisk[] {
    return this.#disks;
  }

  /** The file system with the smallest share of free space. */
  get fullest(): DataDisk | undefined {
    return this.#disks.toSorted((first, second) => first.free / first.total - second.free / second.total)[0];
  }

  /** Called when the pressure begins or ends. */
  onChange(listener: () => void): () => void {
    return this.#changed.on(listener);
  }

  /** Never rejects. Checks do not overlap, so a file system that hangs occupies only one pool thread. */
  async check(): Promise<void> {
    if (this.#isChecking) return;
    this.#isChecking = true;
    const before = this.#pressure;
    const factor = before ? RECOVERY_FACTOR : 1;
    let shortage = await this.#findShortage(factor);
    while (shortage?.startsWith(`${this.#dirs[0]}: `) && (await this.#reclaim()))
      shortage = await this.#findShortage(factor);
    this.#isChecking = false;
    const now = this.#clock.steady();
    if (shortage) this.#pressure = { problem: `disk pressure on ${shortage}`, seenAt: now };
    else if (before && now - before.seenAt >= RECOVERY_MS) this.#pressure = undefined;
    if (Boolean(before) === Boolean(this.#pressure)) return;
    if (shortage) this.#log.warn("disk pressure", { shortage });
    else this.#log.info("disk pressure has ended");
    this.#changed.emit();
  }

  async #findShortage(factor: number): Promise<string | undefined> {
    const disks: DataDisk[] = [];
    let found: string | undefined;
    for (const dir of this.#dirs) {
      // A directory may not exist, such as containerd's when an external containerd is used.
      const usage = await this.#usageOf(dir).catch(() => undefined);
      if (!usage) continue;
      const total = usage.blocks * usage.bsize;
      if (total > 0 && !disks.some((disk) => disk.total === total))
        disks.push({ path: dir, free: usage.bavail * usage.bsize, total });
      const shortage = shortageOf(usage, factor);
      found ??= shortage && `${dir}: ${shortage}`;
    }
    this.#disks = disks;
    return found;
  }

  [Symbol.dispose](): void {
    this.#cancelPoll();
  }
}
