/** Which of a container's mounts hold a database, by the servers that run in it, and who else writes to them. */
import { stat } from "node:fs/promises";
import { posix } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { PinnedDirectorySchema } from "#proto/docker/swarmkit/objects_pb.js";
import { orAbort } from "../../base/async.ts";
import { databaseOfImage, databaseOfProcess } from "../../base/databases.ts";
import { conflict } from "../../base/errors.ts";
import { labelValue } from "../../base/labels/values.ts";
import { timeLimit } from "../../base/time/clock.ts";
import { awaitNetworkFs } from "../../kernel/mounts/network-fs.ts";
import { storageName } from "../../swarm/volumes/storage.ts";
import { enclosingMount } from "../containers/files/mounts.ts";
import type { EngineContext } from "../context.ts";
import { hasFile } from "../files/find-file.ts";
import type { Container } from "../store/container.ts";
import type { ContainerRecord, MountPoint } from "../store/container-record.ts";
import { hasOptionsOrPlugin } from "../store/volume-record.ts";
import { parseRfc3339 } from "../time.ts";
import type { DatabaseMount, SeenDatabases, ServerBeside } from "../types.ts";
import type { DirectoryDisk } from "./directory-records.ts";
import { findServers, type ServerProcess } from "./server-processes.ts";

/**
 * A server that shows no mount as its own may only be starting. It gets this long before all of several named mounts
 * count as its files, because that is stored permanently, and one of them may be a directory for backups that others share.
 */
const OPEN_FILES_MS = 10_000;
const SLOW_OPEN_FILES_MS = 60_000;
/** An entrypoint gets this long to start a server before the container is reported to have none. */
const ENTRYPOINT_MS = 10_000;
/** From this exit status on, a signal has ended the program. */
const FIRST_SIGNAL_STATUS = 128;
/** A directory that takes this much longer to respond than the container's own is on another file system. */
const IDENTIFY_MS = 2_000;

type Host = Pick<EngineContext, "clock" | "registry" | "volumes"> & {
  readonly runtime: Pick<EngineContext["runtime"], "cgroupPids">;
};

interface Sightings {
  /** The servers' names by target. Nothing is forgotten, because a supervisor may be restarting its server. */
  readonly certain: Map<string, string>;
  /** The further mounts of servers that have shown none as their own. An anonymous one may count once it has files. */
  possible: { mount: MountPoint; server: string; countsWithFiles: boolean }[];
  /** The servers that have shown their mounts. They show none again while they restart. */
  readonly located: Set<string>;
  first?: { readonly server: string; readonly at: number };
  directories?: Promise<MountPoint[]>;
}

const isWritable = ({ type, rw }: MountPoint): boolean => rw && (type === "volume" || type === "bind");
const isOfImage = ({ own, fromMounts }: MountPoint): boolean => own === true && !fromMounts;
const sourceOf = ({ name, source }: MountPoint): string => name || posix.resolve(source);
const serviceOf = ({ record }: Container): string =>
  (record.task && record.config.Labels["com.docker.swarm.service.id"]) ?? "";
const mayWrite = ({ up, holdsVolumes, restarts, record }: Container): boolean =>
  up || holdsVolumes || restarts > 0 || record.state.status === "restarting";

/** Whether the command is a server, or an entrypoint that is given one to run. */
const namesServer = ({ path, args }: ContainerRecord): boolean =>
  [path, ...args.slice(0, 1)].some((word) => databaseOfProcess(posix.basename(word), args));

export class Databases {
  readonly #host: Host;
  readonly #identify: DirectoryDisk["identify"];
  readonly #findServers: typeof findServers;
  readonly #sightings = new WeakMap<Container, Sightings>();

  constructor(host: Host, identify: DirectoryDisk["identify"], find = findServers) {
    this.#host = host;
    this.#identify = identify;
    this.#findServers = find;
  }

  /** Looks at the container's processes now, and returns all that has been seen of it. */
  async look(container: Container): Promise<SeenDatabases> {
    const { record } = container;
    const { certain, possible, first } = await this.#update(container);
    const mounts = [...certain].map(([target, server]): DatabaseMount => {
      const mount = record.mounts.find((other) => other.target === target);
      return { target, server, ...(mount?.own && { volume: mount.name }) };
    });
    if (!first) return { mounts, isSettled: this.#runsNone(container) };
    return { mounts, server: first.server, isSettled: possible.every(({ mount }) => mount.own) };
  }

  /**
   * Whether a container in which no server has been seen is past starting one. A failure counts too: a client in a
   * server's image fails until that server runs, which would otherwise wait for the client.
   */
  #runsNone({ up, record }: Container): boolean {
    const { startedAt, exitCode, status } = record.state;
    const ageMs = this.#host.clock.now() - (parseRfc3339(startedAt) ?? 0);
    return (
      !namesServer(record) && (up ? ageMs >= ENTRYPOINT_MS : status === "exited" && exitCode < FIRST_SIGNAL_STATUS)
    );
  }

  /**
   * Finds the other containers with a server on a directory that this one mounts writable at the same path. `starting` are
   * the IDs of those that are about to run. One that may yet start a server counts if both images name the same.
   */
  async serversBeside(container: Container, starting: readonly string[] = []): Promise<ServerBeside[]> {
    const others = this.#host.registry
      .all()
      .filter((other) => other !== container && (mayWrite(other) || starting.includes(other.id)));
    const expected = databaseOfImage(container.record.config.Image)?.name;
    // Replicas run one program, so a start costs one look for each service.
    const lookedAt = new Set<string>();
    const serverOf = async (other: Container, target: string) => {
      const key = `${serviceOf(other) || other.id} ${target}`;
      const isFirst = other.up && !lookedAt.has(key);
      if (isFirst) lookedAt.add(key);
      const seen = isFirst ? await this.#update(other) : this.#sightings.get(other);
      if (seen?.first)
        return seen.certain.get(target) ?? seen.possible.find(({ mount }) => mount.target === target)?.server;
      return databaseOfImage(other.record.config.Image)?.name === expected && !this.#runsNone(other)
        ? expected
        : undefined;
    };
    const found = container.record.mounts.filter(isWritable).flatMap((own) => {
      const { target } = own;
      const isSame = this.#comparisonWith(own);
      return others.map(async (other): Promise<ServerBeside[]> => {
        const { id, name, record } = other;
        const theirs = record.mounts.find((mount) => mount.target === target && isWritable(mount));
        const server = theirs && (await isSame(theirs)) && (await serverOf(other, target));
        if (!server) return [];
        return [
          {
            target,
            source: sourceOf(own),
            server,
            id,
            name,
            labels: record.config.Labels,
            isTask: record.task !== undefined,
          },
        ];
      });
    });
    return (await Promise.all(found)).flat();
  }

  /**
   * Refuses to start a container of `docker compose up` on the files of a task's server. Its program is unknown until it
   * runs, so only one that has run before can show that it is something else.
   */
  async refuseSecondServer(container: Container): Promise<void> {
    const { record } = container;
    const labels = record.config.Labels;
    // Any container inherits Compose's other labels from an image that Compose has built.
    if (labels["com.docker.compose.oneoff"] !== "False" || labelValue(labels, "skein.placement.writers") === "multiple")
      return;
    const mayBeServer = ({ id }: ServerBeside) => {
      const theirs = this.#host.registry.byId(id)?.record;
      const isSameCommand = isDeepStrictEqual([record.path, record.args], [theirs?.path, theirs?.args]);
      return !record.started || isSameCommand || namesServer(record) || databaseOfImage(record.config.Image);
    };
    const writer = (await this.serversBeside(container)).find((other) => other.isTask && mayBeServer(other));
    if (!writer) return;
    const service = writer.labels["com.docker.swarm.service.name"];
    throw conflict(
      `the swarm's service ${service} runs ${writer.server} on ${storageName(writer.source)}, and a second server would corrupt it. ` +
        `Use skein deploy, or first run 'docker service rm ${service}'. If this container is no server, mount the files read-only, ` +
        "or give it the label skein.placement.writers=multiple",
    );
  }

  #isPlain({ type, name }: MountPoint): boolean {
    return type === "volume" && !hasOptionsOrPlugin(this.#host.volumes.find(name));
  }

  /** Returns a test for whether another mount is the same directory, under any name. */
  #comparisonWith(own: MountPoint): (other: MountPoint) => Promise<boolean> {
    const identify = (mount: MountPoint) =>
      this.#identify(create(PinnedDirectorySchema, { source: sourceOf(mount) }), mount.subpath).catch(() => undefined);
    let ownIdentity: Promise<string | undefined> | undefined;
    return async (other) => {
      if (sourceOf(own) === sourceOf(other) && own.subpath === other.subpath) return true;
      // Two plain volumes are two directories. So a node with many databases of one image examines none of them.
      if (own.name !== other.name && this.#isPlain(own) && this.#isPlain(other)) return false;
      ownIdentity ??= identify(own);
      const identity = await ownIdentity;
      if (identity === undefined) return false;
      using limit = timeLimit(this.#host.clock, IDENTIFY_MS);
      return identity === (await orAbort(identify(other), limit.signal).catch(() => undefined));
    };
  }

  async #update(container: Container): Promise<Sightings> {
    const { id, record } = container;
    const seen = this.#sightings.get(container) ?? { certain: new Map(), possible: [], located: new Set() };
    this.#sightings.set(container, seen);
    const servers = container.up
      ? await this.#findServers(record.state.pid, await this.#host.runtime.cgroupPids(id))
      : [];
    if (servers.length > 0) await this.#assignMounts(record, servers, seen);
    for (const { mount, server, countsWithFiles } of seen.possible) {
      if (countsWithFiles && !seen.certain.has(mount.target) && (await hasFile(mount.source)))
        seen.certain.set(mount.target, server);
    }
    return seen;
  }

  async #assignMounts(record: ContainerRecord, servers: readonly ServerProcess[], seen: Sightings): Promise<void> {
    seen.directories ??= this.#writableDirectories(record);
    const directories = await seen.directories;
    seen.first ??= { server: servers[0]?.server.name ?? "", at: this.#host.clock.steady() };
    const ageMs = this.#host.clock.steady() - seen.first.at;
    seen.possible = [];
    for (const [server, processes] of Map.groupBy(servers, (found) => found.server.name)) {
      if (processes.some((found) => found.server.isCache) && directories.every(isOfImage)) continue;
      const own = shownMounts(
        record,
        processes.flatMap(({ paths }) => paths),
      );
      // Only a plain volume can be moved away from the rest, and reading any other mount might hang.
      const linked = own.length > 0 && own.every((mount) => this.#isPlain(mount)) ? await processes[0]?.links?.() : [];
      const shown = [...own, ...shownMounts(record, linked ?? [])];
      if (shown.length > 0) seen.located.add(server);
      const startsSlowly = processes.some((found) => found.startsSlowly);
      const isDue = ageMs >= (startsSlowly ? SLOW_OPEN_FILES_MS : OPEN_FILES_MS);
      for (const mount of directories) {
        if (seen.located.has(server) && !shown.includes(mount)) continue;
        if (shown.length > 0 || directories.length === 1 || (isDue && !mount.own))
          seen.certain.set(mount.target, server);
        else
          seen.possible.push({
            mount,
            server,
            countsWithFiles: mount.own === true && !mount.driver && (isDue || !startsSlowly),
          });
      }
    }
  }

  /** Leaves out bound files and sockets, and volumes in memory. */
  async #writableDirectories({ mounts }: ContainerRecord): Promise<MountPoint[]> {
    const writable = mounts.filter(isWritable);
    await awaitNetworkFs(writable.flatMap(({ type, source }) => (type === "bind" ? source : [])));
    const isDirectory = async ({ type, name, source }: MountPoint) =>
      type === "volume"
        ? this.#host.volumes.find(name)?.options.type !== "tmpfs"
        : (await stat(source).catch(() => undefined))?.isDirectory() !== false;
    const kept = await Promise.all(writable.map(isDirectory));
    return writable.filter((_, index) => kept[index]);
  }
}

/** The writable mounts, also those in memory, that have these paths. */
const shownMounts = ({ mounts }: ContainerRecord, paths: readonly string[]): MountPoint[] =>
  paths.flatMap((path) => enclosingMount(mounts, path) ?? []).filter(({ rw }) => rw);
