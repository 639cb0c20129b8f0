/**
 * What this node has seen of its pinned directories, and whether a task may start on what is there now. The records are
 * kept in the data root, so nothing is written to a user's directory.
 */
import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { type PinnedDirectory, PinnedDirectorySchema, type PossibleTwin } from "#proto/docker/swarmkit/objects_pb.js";
import { orAbort } from "../../base/async.ts";
import { errnoOf, messageOf } from "../../base/errors.ts";
import { bool, type Decoded, int, list, str, struct } from "../../base/go-json.ts";
import type { Logger } from "../../base/log.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import type { CheckedService, DirectoryCheck, PinnedDirectories } from "../types.ts";

/** Twice the pins of a whole swarm. The records that changed longest ago are dropped first. */
const MAX_RECORDS = 10_000;
/** A directory is examined until it has files: often after a start, and then less often. */
const FIRST_POLL_MS = 500;
const MAX_POLL_MS = 30_000;
/** Another service's directory that takes this much longer to respond than the task's own is on another file system. */
const IDENTIFY_MS = 2_000;

const contentFields = {
  /** Distinguishes the directory from another one at the same path, also after a reboot. */
  identity: str,
  hasFiles: bool,
  /** Such files may be the mount points of containers that have been removed. */
  hasOnlyEmptyFiles: bool,
  /** Its file system does not survive a reboot. */
  isVolatile: bool,
};
const directoryRecord = struct({
  source: str,
  checkId: str,
  /** The path of a bind mount or of a volume's device. It is empty for other volumes. */
  hostPath: str,
  /** Where `hostPath` led, without symbolic links. */
  realPath: str,
  ...contentFields,
  /** The volume's generation, which a move or a restore raises. */
  generation: int,
  /** The disks that are mounted below the directory, by relative path. Their files do not count as the directory's. */
  submounts: list(struct({ path: str, ...contentFields })),
});
const recordFile = struct({
  directories: list(directoryRecord),
  /** These are stored because a user may start a container before the node has reached a manager. */
  services: list(struct({ id: str, needsSingleWriter: bool })),
});
type DirectoryRecord = Decoded<typeof directoryRecord>;
export type DirectoryContents = Pick<DirectoryRecord, keyof typeof contentFields>;

export interface DirectoryState {
  readonly path: string;
  /** The path without symbolic links, if something is there. */
  readonly realPath?: string;
  /** Undefined if nothing is at the path. */
  readonly found?: DirectoryContents & { generation: number };
  /** Undefined if they are not checked. `isDisk` is false for a bare mount point and for a tmpfs. */
  readonly submounts?: (DirectoryContents & { path: string; isDisk: boolean })[];
}

export interface DirectoryDisk {
  /** Returns undefined for storage that cannot be judged, such as a socket, or a volume that is sealed or a plugin's. */
  examine(directory: PinnedDirectory, recordedSubmounts: readonly string[]): Promise<DirectoryState | undefined>;
  /** Returns a value that is equal for all paths to one directory, until the next reboot. */
  identify(directory: PinnedDirectory, subpath: string): Promise<string | undefined>;
  readRecords(): string | undefined;
  writeRecords(text: string): void;
}

function declaredHostPath({ source, device }: PinnedDirectory): string {
  const path = device || source;
  return posix.isAbsolute(path) ? posix.resolve(path) : "";
}

type Comparison = Omit<DirectoryCheck, "accept">;

const hasData = ({ hasFiles, hasOnlyEmptyFiles }: DirectoryContents): boolean => hasFiles && !hasOnlyEmptyFiles;
const partsOf = (record: DirectoryRecord | undefined): DirectoryContents[] =>
  record ? [record, ...record.submounts] : [];
const hadFiles = (record: DirectoryRecord | undefined): boolean => partsOf(record).some(({ hasFiles }) => hasFiles);
const isComplete = (record: DirectoryRecord | undefined): boolean =>
  record !== undefined && partsOf(record).every(hasData);

function compareContents(before: DirectoryContents, now: DirectoryContents): Comparison["difference"] {
  if (!before.hasFiles || now.identity === before.identity) return undefined;
  return (hasData(before) ? hasData(now) : now.hasFiles) ? "replaced" : "empty";
}

/** Returns the most serious difference in the directory or its submounts. */
function compareDirectory(record: DirectoryRecord | undefined, { path, found, submounts }: DirectoryState): Comparison {
  const unchanged = { path, difference: undefined };
  if (!record || !hadFiles(record) || record.isVolatile) return unchanged;
  if (!found) return { path, difference: "missing" };
  if (found.generation > record.generation) return unchanged;
  // The files may have been restored onto a new disk below the directory.
  const newDisk = submounts?.find(
    (now) => now.isDisk && hasData(now) && !record.submounts.some((before) => before.path === now.path),
  );
  const results: Comparison[] = [
    { path, difference: compareContents(record, { ...(newDisk ?? found), identity: found.identity }) },
  ];
  for (const before of submounts ? record.submounts.filter(({ hasFiles }) => hasFiles) : []) {
    const now = submounts?.find((other) => other.path === before.path);
    // A disk that fails to mount leaves its mount point behind. Removable media and retired disks do not.
    const absence = found.identity === record.identity || hasData(found) ? "removed" : "missing";
    results.push({ path: posix.join(path, before.path), difference: now ? compareContents(before, now) : absence });
  }
  const loss = results.find(({ difference }) => difference === "missing" || difference === "empty");
  return loss ?? results.find(({ difference }) => difference) ?? unchanged;
}

export class DirectoryRecords implements PinnedDirectories, Disposable {
  readonly #disk: DirectoryDisk;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #records = new Map<string, DirectoryRecord>();
  /** The directories that are being watched for their first files. */
  readonly #polls = new Map<string, { checkId: string; cancel?: () => void }>();
  #services: readonly CheckedService[] = [];
  #cancelSave: (() => void) | undefined;

  constructor(disk: DirectoryDisk, clock: Clock, log: Logger) {
    this.#disk = disk;
    this.#clock = clock;
    this.#log = log;
    try {
      const { directories, services } = recordFile(parseDocument("pinned directories", disk.readRecords() ?? "{}"), "");
      this.#services = services;
      for (const record of directories) this.#records.set(record.source, record);
    } catch (error) {
      log.warn("failed to read the records of pinned directories; recording them as they are now", {
        error: messageOf(error),
      });
    }
  }

  watch(directories: readonly PinnedDirectory[], services: readonly CheckedService[] = []): void {
    const checked = services.map(({ id, needsSingleWriter }) => ({ id, needsSingleWriter }));
    if (!isDeepStrictEqual(checked, this.#services)) this.#saveSoon();
    this.#services = checked;
    const sources = new Set(directories.map(({ source }) => source));
    for (const source of this.#polls.keys()) if (!sources.has(source)) this.#stopPolling(source);
    for (const directory of directories) {
      if (this.#polls.get(directory.source)?.checkId !== directory.checkId) this.#lookForFiles(directory);
    }
  }

  /** Examines the directory from now until it has files. */
  #lookForFiles(directory: PinnedDirectory): void {
    const { source, checkId } = directory;
    this.#stopPolling(source);
    this.#inheritRecord(directory);
    if (isComplete(this.#find(directory))) return;
    const poll = { checkId, cancel: () => {} };
    this.#polls.set(source, poll);
    const look = async (delayMs: number) => {
      // A directory that cannot be read is tried again at the next poll.
      const state = await this.#examine(directory).catch(() => undefined);
      if (this.#polls.get(source) !== poll) return;
      // Only a start accepts another directory in place of one that had files.
      if (!state || !compareDirectory(this.#find(directory), state).difference) this.#record(directory, state);
      if (isComplete(this.#find(directory))) this.#polls.delete(source);
      else poll.cancel = this.#clock.after(delayMs, () => void look(Math.min(delayMs * 1.25, MAX_POLL_MS)));
    };
    void look(FIRST_POLL_MS);
  }

  lookAgain(directory: PinnedDirectory): void {
    if (this.#polls.get(directory.source)?.checkId === directory.checkId) this.#lookForFiles(directory);
  }

  async check(directory: PinnedDirectory): Promise<DirectoryCheck> {
    this.#inheritRecord(directory);
    const state = await this.#examine(directory).catch((error) => {
      // With root squashing, a task can read what the daemon cannot. Without a record, there is nothing to protect.
      if (errnoOf(error) === "EACCES" || !hadFiles(this.#find(directory))) return undefined;
      throw error;
    });
    return {
      ...(state ? compareDirectory(this.#find(directory), state) : { path: "", difference: undefined }),
      accept: () => {
        this.#record(directory, state);
        if (this.#cancelSave) this.#save();
        this.#lookForFiles(directory);
      },
    };
  }

  async isSameDirectory({ own, ownSubpath, other, otherSubpath }: PossibleTwin): Promise<boolean> {
    // A path that cannot be resolved cannot be mounted either.
    const identity = own && (await this.#disk.identify(own, ownSubpath).catch(() => undefined));
    if (!identity || !other) return false;
    using limit = timeLimit(this.#clock, IDENTIFY_MS);
    return identity === (await orAbort(this.#disk.identify(other, otherSubpath), limit.signal).catch(() => undefined));
  }

  /** Returns undefined unless the managers have asked for the service's starts to be checked. */
  checkedService(id: string): CheckedService | undefined {
    return this.#services.find((service) => service.id === id);
  }

  hadFiles(source: string): boolean {
    return hadFiles(this.#records.get(source));
  }

  recordedDirectory(source: string): PinnedDirectory | undefined {
    const record = this.#records.get(source);
    if (!record) return undefined;
    const device = posix.isAbsolute(source) ? "" : record.hostPath;
    return create(PinnedDirectorySchema, { source, device, checkId: record.checkId });
  }

  [Symbol.dispose](): void {
    this.watch([], this.#services);
    if (this.#cancelSave) this.#save();
    this.#cancelSave?.();
  }

  async #examine(directory: PinnedDirectory): Promise<DirectoryState | undefined> {
    const record = this.#find(directory);
    const state = await this.#disk.examine(directory, record?.submounts.map(({ path }) => path) ?? []);
    this.#inheritRecord(directory, state?.realPath);
    // An inherited record may name submounts that were not examined.
    return !record && this.#find(directory)?.submounts.length ? this.#examine(directory) : state;
  }

  #find({ source, checkId }: PinnedDirectory): DirectoryRecord | undefined {
    const record = this.#records.get(source);
    return record?.checkId === checkId ? record : undefined;
  }

  /** A known directory may be mounted under a new name, through a symbolic link or as a volume with a device. */
  #inheritRecord(directory: PinnedDirectory, realPath?: string): void {
    const path = declaredHostPath(directory);
    if (path === "" || this.#records.has(directory.source)) return;
    const found = [...this.#records.values()].findLast((record) =>
      [record.hostPath, record.realPath].includes(realPath ?? path),
    );
    if (found) this.#store({ ...found, source: directory.source, checkId: directory.checkId, hostPath: path });
  }

  #stopPolling(source: string): void {
    this.#polls.get(source)?.cancel?.();
    this.#polls.delete(source);
  }

  #record(directory: PinnedDirectory, state: DirectoryState | undefined): void {
    const { source, checkId } = directory;
    // A volume whose files cannot be judged gets a record too, so that its deletion is reported.
    if (!state && declaredHostPath(directory) === "" && !this.#find(directory))
      this.#store(directoryRecord({ source, checkId }, ""));
    if (!state?.found) return;
    // A task that ignores the submounts may share the directory with one that needs them.
    const submounts =
      state.submounts?.flatMap(({ isDisk, ...submount }) => (isDisk ? submount : [])) ??
      this.#find(directory)?.submounts ??
      [];
    const hostPath = declaredHostPath(directory);
    const realPath = hostPath === "" ? "" : (state.realPath ?? "");
    this.#store({ ...state.found, submounts, source, checkId, hostPath, realPath });
  }

  #store(record: DirectoryRecord): void {
    const { source } = record;
    if (isDeepStrictEqual(record, this.#records.get(source))) return;
    this.#records.delete(source);
    this.#records.set(source, record);
    const [oldest = ""] = this.#records.keys();
    if (this.#records.size > MAX_RECORDS) this.#records.delete(oldest);
    this.#saveSoon();
  }

  #saveSoon(): void {
    this.#cancelSave ??= this.#clock.after(0, () => this.#save());
  }

  /** A full disk must not keep a task from starting, so a failed write is only repeated. */
  #save(): void {
    this.#cancelSave?.();
    this.#cancelSave = undefined;
    try {
      this.#disk.writeRecords(JSON.stringify({ directories: [...this.#records.values()], services: this.#services }));
    } catch (error) {
      this.#log.warn("failed to store the records of pinned directories; retrying", { error: messageOf(error) });
      this.#cancelSave = this.#clock.after(MAX_POLL_MS, () => this.#save());
    }
  }
}
