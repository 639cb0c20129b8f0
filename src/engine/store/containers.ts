/**
 * Indexes the host's containers by id, name and id prefix, and stores their records on disk.
 *
 * A container's directory marks it as ours. During creation and layer removal, the directory exists without a record. A
 * container in the runtime that has no directory must never be removed.
 */
import { existsSync, mkdirSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { conflict, invalid, notFound } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { DurableFiles, flushDirectory } from "../../base/storage/durable-files.ts";
import { namesIn, readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import {
  describeUnreadable,
  mentions,
  type UnreadableRecord,
  unreadableRecord,
} from "../../base/storage/unreadable-records.ts";
import type { DeferredCleanup } from "../deferred-cleanup.ts";
import { writeLayerId } from "../layer-ids.ts";
import { logAttributes, logFacts } from "../logs/attributes.ts";
import type { Forwarding } from "../logs/forward/forwarding.ts";
import { ContainerLog } from "../logs/log.ts";
import { Container } from "./container.ts";
import { type ContainerRecord, containerRecord } from "./container-record.ts";
import { hasDockerConfig, writeDockerConfig } from "./docker-config.ts";

const FILE = "container.json";
/**
 * The file mode that marks records written without fsync. Power loss may leave them empty; they are then discarded
 * silently.
 */
const EPHEMERAL_MODE = 0o400;

export class ContainerStore {
  readonly #dir: string;
  readonly #log: Logger;
  readonly #leftovers: DeferredCleanup;
  readonly #forwarding: Forwarding;
  readonly #files = new DurableFiles();
  readonly #byId = new Map<string, Container>();
  /** Names in use, including those of containers being created. */
  readonly #names = new Map<string, string>();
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
    const unread = [...this.#unread.values()].find((record) => id.length >= 12 && record.id.startsWith(id));
    if (unread) throw conflict(describeUnreadable(unread));
    throw notFound(`No such container: ${ref}`);
  }

  /** Containers whose records this version cannot read. Their resources stay reserved. */
  unread(): UnreadableRecord[] {
    return [...this.#unread.values()];
  }

  /** Ids of the containers whose unreadable records mention this name or id, and which may therefore use it. */
  mayUse(word: string): string[] {
    return this.unread().flatMap((record) => (mentions(record, word) ? record.id : []));
  }

  /** Whether a crash interrupted this container's creation or removal, so that it may be removed from the runtime. */
  isUnfinished(id: string): boolean {
    return this.#unfinished.has(id);
  }

  /** Whether a container in the runtime belongs to this engine, including one being created or removed. */
  isOurs(id: string): boolean {
    return existsSync(this.dir(id));
  }

  unfinished(): string[] {
    return [...this.#unfinished];
  }

  /** Deletes the directory, once the rest of an incomplete or removed container is gone. */
  finish(id: string): void {
    this.#unfinished.delete(id);
    this.#leftovers.remove(this.dir(id));
  }

  /** Creates the directory, so that the next daemon cleans up this container even though it has no record. */
  claim(id: string): void {
    mkdirSync(this.dir(id), { recursive: true });
  }

  nameTaken(name: string): boolean {
    return this.#names.has(name);
  }

  /** Reserves a name for a container. Throws Docker's conflict error if it is taken. */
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

  /** Creates the in-memory container and its directory for a record whose name is already reserved. */
  add(record: ContainerRecord): Container {
    mkdirSync(this.dir(record.id), { recursive: true });
    const log = record.hostConfig.LogConfig;
    const path = this.logPath(record.id);
    const container = new Container(record, new ContainerLog(path, log, this.#log, logAttributes(log, record)));
    container.log.forwarder = this.#forwarding.start(container.log, log, () => logFacts(log, container.record));
    this.#byId.set(record.id, container);
    if (!hasDockerConfig(this.dir(record.id))) this.describe(record);
    writeLayerId(this.dir(record.id), this.#log);
    return container;
  }

  /** Writes the description that log collectors read. */
  describe(record: ContainerRecord): void {
    writeDockerConfig(this.dir(record.id), record, this.logPath(record.id), this.#log);
  }

  /**
   * Saves the record. Those of --rm containers and tasks skip fsync, because these containers never survive a power
   * loss.
   */
  async save(container: Container): Promise<void> {
    const { id, record } = container;
    const path = join(this.dir(id), FILE);
    const text = JSON.stringify(record);
    if (isEphemeral(record)) writeFileAtomicNoSync(path, text, EPHEMERAL_MODE);
    else await this.#files.write(path, text);
  }

  /** Resolves when the container's pending writes are on disk or have failed. */
  written(id: string): Promise<void> {
    return this.#files.written(join(this.dir(id), FILE));
  }

  allWritten(): Promise<void> {
    return this.#files.allWritten();
  }

  /**
   * Saves in the background, for changes that cannot be undone: a full disk must not prevent a container from exiting.
   * After a failure, the next save writes the change. Responses wait for `written` (`container-locks.ts`).
   */
  saveInBackground(container: Container): void {
    this.save(container).catch((error) =>
      this.#log.warn("failed to save a container's state; will retry on its next change", {
        container: container.id,
        error,
      }),
    );
  }

  /**
   * Removes the container from the index synchronously, then deletes its files. During a removal the directory stays
   * until `finish`, because the layer is deleted in the background.
   */
  async drop(container: Container): Promise<void> {
    const { id, name, record, log } = container;
    if (log.forwarder) this.#forwarding.release(record.hostConfig.LogConfig.Type, log.path, log.forwarder);
    this.#byId.delete(id);
    this.release(name, id);
    const dir = this.dir(id);
    this.#files.cancel(join(dir, FILE));
    if (record.state.status !== "removing") {
      this.#leftovers.remove(dir);
      return;
    }
    // Delete the record first and durably, so that a power loss cannot bring it back with an empty layer.
    this.#leftovers.remove(join(dir, FILE));
    if (!isEphemeral(record) && existsSync(dir)) {
      await flushDirectory(dir).catch((error) =>
        this.#log.warn("failed to sync a container's removal; it may reappear after a power loss", {
          container: id,
          error,
        }),
      );
    }
    for (const file of namesIn(dir)) this.#leftovers.remove(join(dir, file));
  }

  /** Loads the records from disk. */
  load(): void {
    mkdirSync(this.#dir, { recursive: true, mode: 0o710 });
    for (const id of readdirSync(this.#dir)) {
      const dir = this.dir(id);
      if (!/^[0-9a-f]{64}$/.test(id) || !statSync(dir, { throwIfNoEntry: false })?.isDirectory()) {
        this.#leftovers.note(dir, "it is not a container directory");
        continue;
      }
      this.#read(id, join(dir, FILE));
    }
  }

  #read(id: string, path: string): void {
    let text: string | undefined;
    try {
      text = readFileIfAny(path);
      if (text === undefined || (text === "" && hasEphemeralMode(path))) {
        this.#unfinished.add(id);
        return;
      }
      const record = containerRecord(parseDocument("container", text), "");
      if (record.id !== id) throw new Error(`it is the record of ${record.id || "nothing"}`);
      this.reserve(record.name, id);
      this.add(record);
    } catch (error) {
      const unread = unreadableRecord("container", id, path, text, error);
      this.#unread.set(id, unread);
      if (unread.name && !this.#names.has(unread.name)) this.#names.set(unread.name, id);
      this.#log.error(describeUnreadable(unread));
    }
  }
}

/** Whether the container never survives a power loss. */
const isEphemeral = ({ hostConfig, task }: ContainerRecord): boolean => hostConfig.AutoRemove || task !== undefined;

const hasEphemeralMode = (path: string): boolean =>
  ((statSync(path, { throwIfNoEntry: false })?.mode ?? 0) & 0o777) === EPHEMERAL_MODE;

/** Ids of the containers that mount a volume. */
export const volumeUsers = (ctx: { readonly registry: ContainerStore }, name: string): string[] =>
  usersOfVolumes(ctx)(name);

/** Builds a volume-to-containers index in one pass, for callers that look up many volumes. */
export function usersOfVolumes({ registry }: { readonly registry: ContainerStore }): (name: string) => string[] {
  const users = new Map<string, Set<string>>();
  for (const { id, record } of registry.all()) {
    for (const { type, name } of record.mounts) {
      if (type === "volume") users.set(name, (users.get(name) ?? new Set()).add(id));
    }
  }
  return (name) => [...(users.get(name) ?? []), ...registry.mayUse(name)];
}
