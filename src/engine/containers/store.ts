/**
 * All containers of the host: by id, by name, by prefix; and their records on disk.
 *
 * A container's directory tells that it is ours. While it is being made, or its layer is being removed, there is a directory
 * without a record; what the runtime has of a container without a directory is nothing that we may remove.
 */
import { existsSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { DurableFiles, flushDirectory } from "../../base/storage/durable-files.ts";
import { conflict, invalid, notFound } from "../../base/errors.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import type { Logger } from "../../base/log.ts";
import { type Rest, unknownFieldsOf, withUnknownFields } from "../../base/storage/unknown-fields.ts";
import {
  mentions,
  type UnreadableRecord,
  unreadableRecord,
  describeUnreadable,
} from "../../base/storage/unreadable-records.ts";
import type { DeferredCleanup } from "../deferred-cleanup.ts";
import { logAttributes, logFacts } from "../logs/attributes.ts";
import type { Forwarding } from "../logs/forward/forwarding.ts";
import { ContainerLog } from "../logs/log.ts";
import { Container } from "./container.ts";
import { hasDockerConfig, writeDockerConfig } from "./files/docker-config.ts";
import { type ContainerRecord, containerRecord } from "./record.ts";

const FILE = "container.json";
/** Of records that a power cut may empty: nobody is told of their containers afterwards. */
const BRIEF_MODE = 0o400;

export class ContainerStore {
  readonly #dir: string;
  readonly #log: Logger;
  readonly #leftovers: DeferredCleanup;
  readonly #forwarding: Forwarding;
  readonly #files = new DurableFiles();
  readonly #byId = new Map<string, Container>();
  /** Names in use, also those of containers that are being made. */
  readonly #names = new Map<string, string>();
  /** What a later version wrote into records beside what this one knows. */
  readonly #rests = new Map<string, Rest>();
  readonly #unread = new Map<string, UnreadableRecord>();
  /** Directories without a record that an earlier daemon left. */
  readonly #unfinished = new Set<string>();

  constructor(dir: string, log: Logger, leftovers: DeferredCleanup, forwarding: Forwarding) {
    this.#dir = dir;
    this.#log = log;
    this.#leftovers = leftovers;
    this.#forwarding = forwarding;
  }

  all(): Container[] {
    return [...this.#byId.values()];
  }

  byId(id: string): Container | undefined {
    return this.#byId.get(id);
  }

  /** Docker's order: full id, full name, id prefix. */
  find(ref: string): Container | undefined {
    const name = ref.replace(/^\//, "");
    const direct = this.#byId.get(ref) ?? this.#byId.get(this.#names.get(name) ?? "");
    if (direct) return direct;
    if (!/^[0-9a-f]{1,64}$/.test(ref)) return undefined;
    const hits = this.all().filter((container) => container.id.startsWith(ref));
    if (hits.length > 1) throw invalid(`Multiple IDs found with provided prefix: ${ref}`);
    return hits[0];
  }

  get(ref: string): Container {
    const found = this.find(ref);
    if (found) return found;
    const id = this.#names.get(ref.replace(/^\//, "")) ?? ref;
    const unread = [...this.#unread.values()].find((one) => id.length >= 12 && one.id.startsWith(id));
    if (unread) throw conflict(describeUnreadable(unread));
    throw notFound(`No such container: ${ref}`);
  }

  /** Containers whose records this version cannot read. What they are made of is theirs. */
  unread(): UnreadableRecord[] {
    return [...this.#unread.values()];
  }

  /** Ids of containers with unreadable records in which this name, or id, stands: they may use it. */
  mayUse(word: string): string[] {
    return this.unread().flatMap((one) => (mentions(one, word) ? one.id : []));
  }

  /** Whether the runtime's part of a container may go: we were making it, or removing it, when we were killed. */
  isUnfinished(id: string): boolean {
    return this.#unfinished.has(id);
  }

  /** Whether a container of the runtime is this engine's, also one that is being made or removed. */
  isOurs(id: string): boolean {
    return existsSync(this.dir(id));
  }

  unfinished(): string[] {
    return [...this.#unfinished];
  }

  /** Nothing is left of a container that was made or removed half-way. */
  finish(id: string): void {
    this.#unfinished.delete(id);
    this.#leftovers.remove(this.dir(id));
  }

  /** Keeps the directory that makes the next daemon remove a container which has no record. */
  claim(id: string): void {
    mkdirSync(this.dir(id), { recursive: true });
  }

  nameTaken(name: string): boolean {
    return this.#names.has(name);
  }

  /** Takes a name for a container; throws Docker's conflict. */
  reserve(name: string, id: string): void {
    const holder = this.#names.get(name);
    if (holder !== undefined) {
      throw conflict(
        `Conflict. The container name "/${name}" is already in use by container "${holder}". ` +
          "You have to remove (or rename) that container to be able to reuse that name.",
      );
    }
    this.#names.set(name, id);
  }

  release(name: string, id: string): void {
    if (this.#names.get(name) === id) this.#names.delete(name);
  }

  dir(id: string): string {
    return join(this.#dir, id);
  }

  logPath(id: string): string {
    return join(this.dir(id), `${id}-json.log`);
  }

  /** Makes the live object of a record whose name is reserved, and the directory that tells whose it is. */
  add(record: ContainerRecord): Container {
    mkdirSync(this.dir(record.id), { recursive: true });
    const log = record.hostConfig.LogConfig;
    const path = this.logPath(record.id);
    const container = new Container(record, new ContainerLog(path, log, this.#log, logAttributes(log, record)));
    container.log.forwarder = this.#forwarding.start(container.log, log, () => logFacts(log, container.record));
    this.#byId.set(record.id, container);
    if (!hasDockerConfig(this.dir(record.id))) this.describe(record);
    return container;
  }

  /** Writes the description that log collectors read. */
  describe(record: ContainerRecord): void {
    writeDockerConfig(this.dir(record.id), record, this.logPath(record.id), this.#log);
  }

  /** A power cut ends --rm containers and tasks for good: their records need not outlive it. */
  async save(container: Container): Promise<void> {
    const { id, record } = container;
    const path = join(this.dir(id), FILE);
    const text = JSON.stringify(withUnknownFields(record, this.#rests.get(id)));
    if (isBriefly(record)) writeFileAtomicNoSync(path, text, BRIEF_MODE);
    else await this.#files.write(path, text);
  }

  /** Resolves when what was saved or noted of a container is on the disk, or has failed to get there. */
  written(id: string): Promise<void> {
    return this.#files.written(join(this.dir(id), FILE));
  }

  allWritten(): Promise<void> {
    return this.#files.allWritten();
  }

  /**
   * The same of what has happened already and cannot be undone: a full disk keeps no container from ending. The next save
   * writes it. Nobody is answered before it is `written` (`locks.ts`).
   */
  note(container: Container): void {
    this.save(container).catch((error) =>
      this.#log.warn("a container's state could not be written: its next change writes it", {
        container: container.id,
        error,
      }),
    );
  }

  /**
   * Forgets the container at once, and then its files. The directory of one being removed stays until `finish`: its layer goes
   * behind it.
   */
  async drop(container: Container): Promise<void> {
    const { id, name, record, log } = container;
    if (log.forwarder) this.#forwarding.release(record.hostConfig.LogConfig.Type, log.path, log.forwarder);
    this.#byId.delete(id);
    this.#rests.delete(id);
    this.release(name, id);
    const dir = this.dir(id);
    this.#files.giveUp(join(dir, FILE));
    if (record.state.status !== "removing") {
      this.#leftovers.remove(dir);
      return;
    }
    // The record first: without it the rest means nothing. No power cut may bring it back, to an empty layer.
    this.#leftovers.remove(join(dir, FILE));
    if (!isBriefly(record) && existsSync(dir)) {
      await flushDirectory(dir).catch((error) =>
        this.#log.warn("a power cut may bring a removed container back", { container: id, error }),
      );
    }
    for (const file of namesIn(dir)) this.#leftovers.remove(join(dir, file));
  }

  /** Reads what an earlier daemon left. */
  load(): void {
    mkdirSync(this.#dir, { recursive: true, mode: 0o710 });
    for (const id of readdirSync(this.#dir)) {
      const dir = this.dir(id);
      if (!/^[0-9a-f]{64}$/.test(id) || !statSync(dir, { throwIfNoEntry: false })?.isDirectory()) {
        this.#leftovers.note(dir, "it is no container's");
        continue;
      }
      this.#read(id, join(dir, FILE));
    }
  }

  #read(id: string, path: string): void {
    let text: string | undefined;
    try {
      text = readFileIfAny(path);
      if (text === undefined || (text === "" && isBrief(path))) {
        this.#unfinished.add(id);
        return;
      }
      const written = parseDocument("container", text);
      const record = containerRecord(written, "");
      if (record.id !== id) throw new Error(`it is the record of ${record.id || "nothing"}`);
      this.reserve(record.name, id);
      const rest = unknownFieldsOf(written, record);
      if (rest) this.#rests.set(id, rest);
      this.add(record);
    } catch (error) {
      const unread = unreadableRecord("container", id, path, text, error);
      this.#unread.set(id, unread);
      if (unread.name && !this.#names.has(unread.name)) this.#names.set(unread.name, id);
      this.#log.error(describeUnreadable(unread));
    }
  }
}

function namesIn(dir: string): string[] {
  try {
    return readdirSync(dir);
  } catch {
    return [];
  }
}

/** Whether a power cut ends the container for good. */
const isBriefly = ({ hostConfig, task }: ContainerRecord): boolean => hostConfig.AutoRemove || task !== undefined;

const isBrief = (path: string): boolean =>
  ((statSync(path, { throwIfNoEntry: false })?.mode ?? 0) & 0o777) === BRIEF_MODE;

/** Ids of the containers that mount a volume. */
export const volumeUsers = (ctx: { readonly registry: ContainerStore }, name: string): string[] =>
  usersOfVolumes(ctx)(name);

/** One look at the containers, for who asks about many volumes. */
export function usersOfVolumes({ registry }: { readonly registry: ContainerStore }): (name: string) => string[] {
  const users = new Map<string, Set<string>>();
  for (const { id, record } of registry.all()) {
    for (const { type, name } of record.mounts) {
      if (type === "volume") users.set(name, (users.get(name) ?? new Set()).add(id));
    }
  }
  return (name) => [...(users.get(name) ?? []), ...registry.mayUse(name)];
}
