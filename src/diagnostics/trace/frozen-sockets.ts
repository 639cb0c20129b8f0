/**
 * Finds a container's sockets that are held only by stopped or paused processes. The kernel still completes handshakes
 * on such a socket, so a probe succeeds although no program accepts the connection.
 */
import { readdir, readFile, readlink } from "node:fs/promises";
import type { EngineContext } from "../../engine/context.ts";

/** Only descriptors below this number are read. Listening sockets are opened early, so their numbers are low. */
const MAX_DESCRIPTORS = 256;
const MAX_PROCESSES = 256;

async function isStopped(pid: number): Promise<boolean> {
  const stat = await readFile(`/proc/${pid}/stat`, "utf8").catch(() => "");
  // The state follows the command's name, which may contain parentheses itself.
  return stat.slice(stat.lastIndexOf(")")).startsWith(") T");
}

async function socketInodes(pids: readonly number[]): Promise<Set<number>> {
  const inodes = new Set<number>();
  for (const pid of pids) {
    const descriptors = await readdir(`/proc/${pid}/fd`).catch(() => []);
    const reads = descriptors
      .filter((descriptor) => Number(descriptor) < MAX_DESCRIPTORS)
      .map((descriptor) => readlink(`/proc/${pid}/fd/${descriptor}`).catch(() => ""));
    for (const link of await Promise.all(reads)) {
      const inode = /^socket:\[(\d+)\]$/.exec(link)?.[1];
      if (inode) inodes.add(Number(inode));
    }
  }
  return inodes;
}

export async function frozenSocketInodes({ registry, runtime }: EngineContext, id: string): Promise<Set<number>> {
  const state = registry.byId(id)?.record.state;
  const pids = state?.pid ? await runtime.pids(id).catch(() => []) : [];
  if (state?.status === "paused") return await socketInodes(pids.slice(0, MAX_PROCESSES));
  if (pids.length > MAX_PROCESSES) return new Set();
  const stopped = await Promise.all(pids.map(isStopped));
  const frozen = await socketInodes(pids.filter((_, index) => stopped[index]));
  if (frozen.size === 0) return frozen;
  for (const inode of await socketInodes(pids.filter((_, index) => !stopped[index]))) frozen.delete(inode);
  return frozen;
}
