/** What a node sees of the database servers in its containers. */
import type { Clock } from "../../../src/base/time/clock.ts";
import type { SeenDatabases, ServerBeside } from "../../../src/engine/types.ts";
import type { SimContainer, SimMachine, SimMount } from "./machine.ts";

/** With this variable, a container's entrypoint starts a server on its mount at /data, or else on its first. */
export const RUNS_SERVER = "SERVER=postgres";
export const SERVER_START_MS = 700;
const SERVER = "PostgreSQL";
const SETTLE_MS = 10_000;

export const hasDatabaseImage = (image: string): boolean => /\/postgres[:@]/.test(image);

/** Where the container's server has its files, once it has started. */
export function serverMountOf({ request, mounts }: SimContainer): SimMount | undefined {
  const written = request.config.Env.includes(RUNS_SERVER)
    ? mounts.filter(({ writable, kind }) => writable && kind !== "socket")
    : [];
  return written.find(({ target }) => target === "/data") ?? written[0];
}

/** On every machine, /link is a symbolic link to /. */
export const directoryOf = ({ source }: Pick<SimMount, "source">): string => source.replace(/^\/link\//, "/");

export function simDatabases(machine: SimMachine, clock: Clock, get: (ref: string) => SimContainer) {
  /** A server that exits before a look is never seen. */
  const seen = new WeakSet<SimContainer>();
  const look = (container: SimContainer): SeenDatabases => {
    if (!machine.seesDatabases()) return { mounts: [], isSettled: false };
    const { status, startedAt = Infinity, exitedAt, exitCode } = container;
    const ranMs = (exitedAt ?? clock.steady()) - startedAt;
    const mount = serverMountOf(container);
    if (mount && status === "running" && ranMs >= SERVER_START_MS) seen.add(container);
    if (!mount || !seen.has(container))
      return {
        mounts: [],
        isSettled: ranMs >= SETTLE_MS || (status === "exited" && exitCode < 128 && !container.wasStopped),
      };
    const volume = mount.kind === "anonymous" && { volume: mount.source };
    return { mounts: [{ target: mount.target, server: SERVER, ...volume }], server: SERVER, isSettled: true };
  };
  return {
    databases: async (ref: string) => look(get(ref)),
    async serversBeside(ref: string, startingIds: readonly string[]): Promise<ServerBeside[]> {
      const own = get(ref);
      if (!machine.seesDatabases()) return [];
      const others = [...machine.containers.values()].filter(
        (other) => other !== own && (other.status === "running" || startingIds.includes(other.id)),
      );
      return others.flatMap((other) => {
        const { mounts, isSettled } = look(other);
        const isPresumed = !isSettled && [own, other].every(({ request }) => hasDatabaseImage(request.config.Image));
        const theirs = other.mounts.filter(
          ({ target, writable }) => writable && (isPresumed || mounts.some((mount) => mount.target === target)),
        );
        const shared = own.mounts.filter(
          (mount) =>
            mount.writable && theirs.some((it) => it.target === mount.target && directoryOf(it) === directoryOf(mount)),
        );
        const { id, request } = other;
        return shared.map(({ target, source }) => ({
          id,
          name: request.name,
          labels: request.config.Labels,
          isTask: true,
          target,
          source,
          server: SERVER,
        }));
      });
    },
  };
}
