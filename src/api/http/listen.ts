/** Creates the API's Unix socket with its mode and group, without displacing a daemon that already listens there. */
import { chmodSync, chownSync, lstatSync, mkdirSync, readFileSync, rmSync } from "node:fs";
import type { Server } from "node:http";
import { connect } from "node:net";
import { dirname } from "node:path";
import { conflict, errnoOf, invalid } from "../../base/errors.ts";

/** The length of the accept queue, as in dockerd. A Go client fails instead of waiting when the queue is full. */
const BACKLOG = 4096;

/** Returns the ID of the named group in the text of /etc/group, if there is such a group. */
export function groupId(groupFile: string, name: string): number | undefined {
  for (const line of groupFile.split("\n")) {
    const [group, , gid] = line.split(":");
    if (group === name && gid !== undefined && /^\d+$/.test(gid)) return Number(gid);
  }
  return undefined;
}

/** Returns true if a process accepts connections on the socket. */
function alive(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = connect(path);
    probe.once("connect", () => {
      probe.destroy();
      resolve(true);
    });
    probe.once("error", () => resolve(false));
  });
}

/** Throws if the path is not a socket or a running daemon listens on it. */
export async function assertFree(path: string): Promise<void> {
  try {
    if (!lstatSync(path).isSocket()) throw conflict(`${path} exists and is not a socket`);
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return;
    throw error;
  }
  if (await alive(path)) throw conflict(`another daemon is listening on ${path}`);
}

/**
 * Listens on a Unix socket with mode 0660. `group` is a name or number; it defaults to docker if that group exists, and
 * "" means root only. A stale socket file is replaced; one that a running daemon listens on is refused.
 */
export async function listenUnix(server: Server, path: string, group = "docker"): Promise<void> {
  const gid = readGroup(group);
  if (gid === undefined && !["", "docker"].includes(group)) throw invalid(`--group ${group}: no such group`);
  mkdirSync(dirname(path), { recursive: true });
  await assertFree(path);
  rmSync(path, { force: true });
  // Only root may connect until the mode is set.
  const mask = process.umask(0o177);
  try {
    await new Promise<void>((resolve, reject) => {
      server.once("error", reject);
      server.listen({ path, backlog: BACKLOG }, () => {
        server.removeListener("error", reject);
        resolve();
      });
    });
  } finally {
    process.umask(mask);
  }
  chmodSync(path, 0o660);
  if (gid !== undefined && process.getuid?.() === 0) chownSync(path, 0, gid);
}

function readGroup(name: string): number | undefined {
  if (/^\d+$/.test(name)) return Number(name);
  try {
    return groupId(readFileSync("/etc/group", "utf8"), name);
  } catch {
    return undefined;
  }
}
