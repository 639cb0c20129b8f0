/**
 * `skein swarm`: backs up and restores a manager's state. With `--online` a running manager makes its own backup;
 * otherwise the files are read directly. A restore requires `skeind` to be stopped; containers keep running.
 *
 * The archive is a plain tar of `DATA-ROOT/swarm`, with the store, certificates and keys. It grants manager access, so
 * only root can read it. With autolock, the keys in it remain encrypted.
 */
import { type SpawnSyncReturns, spawnSync } from "node:child_process";
import {
  chmodSync,
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { connect } from "node:net";
import { dirname, join } from "node:path";
import { errnoOf, invalid, SkeinError } from "../base/errors.ts";
import { syncDirectory, syncTree } from "../base/storage/file.ts";
import { removeTree } from "../base/storage/remove-tree.ts";
import { lockDataRoot } from "../engine/data-root.ts";
import { BACKUP_DIR } from "../swarm/manager/membership/backup/protocol.ts";
import { AddressBook } from "../swarm/manager/membership/leadership/address-book.ts";
import { restoreMarker } from "../swarm/manager/types.ts";
import { parseHostPort } from "../swarm/node/addresses.ts";
import { LEAVING_DELETES } from "../swarm/node/messages.ts";
import { readState } from "../swarm/node/state-file.ts";
import { backUpOnline } from "./online-backup.ts";

const DATABASE = "swarm/etcd/data/member/snap/db";
/** The exit status with which `flock` reports that the database is locked. `tar` does not use it. */
const LOCKED = 75;
/** Timeout for connecting to another manager. */
const CONNECT_TIMEOUT_MS = 1_500;

export async function backup(dataRoot: string, file: string, mayRun: boolean): Promise<{ isCurrent: boolean }> {
  // Unlike existsSync, this throws if the user may not read the directory.
  if (!statSync(join(dataRoot, DATABASE), { throwIfNoEntry: false })) {
    throw new SkeinError("notFound", `there is no manager's state in ${join(dataRoot, "swarm")}`, {
      hint: "run the backup on a manager; a worker needs none, because it can rejoin",
    });
  }
  using lock = lockDataRoot(dataRoot);
  if (!lock && !mayRun) throw inUse(dataRoot, "stop skeind first, or add --online to back up the running manager");
  const part = `${file}.part`;
  try {
    // Create the file exclusively with mode 0600 first, so that it is never readable by others and never replaces a
    // backup.
    closeSync(openSync(file, "wx", 0o600));
  } catch (error) {
    if (errnoOf(error) === "EEXIST")
      throw new SkeinError("conflict", `${file} exists`, { hint: "choose another name" });
    throw error;
  }
  try {
    rmSync(part, { force: true });
    closeSync(openSync(part, "wx", 0o600));
    const online = lock ? undefined : await backUpOnline(join(dataRoot, "swarm"), part);
    // Read the files directly if no manager runs, which is also the case while a daemon waits for its unlock key.
    if (!online) archiveFiles(dataRoot, part);
    syncTree(part);
    renameSync(part, file);
    syncDirectory(dirname(file));
    return online ?? { isCurrent: true };
  } catch (error) {
    for (const path of [part, file]) rmSync(path, { force: true });
    throw error;
  }
}

/** Restores a backup. Returns true if the swarm had other managers. */
export async function restore(dataRoot: string, file: string, force: boolean): Promise<boolean> {
  if (!statSync(file, { throwIfNoEntry: false })) {
    throw new SkeinError("notFound", `${file}: no such file`, { hint: "specify a file written by skein swarm backup" });
  }
  mkdirSync(dataRoot, { recursive: true, mode: 0o711 });
  using _lock = lockState(dataRoot);
  const swarmDir = join(dataRoot, "swarm");
  if (existsSync(swarmDir) && readdirSync(swarmDir).length > 0) {
    throw new SkeinError("conflict", `${swarmDir} holds the state of a swarm already`, {
      hint: `move the directory first, or leave that swarm (docker swarm leave --force). ${LEAVING_DELETES}`,
    });
  }
  const names = tar("--list", "--file", file).split("\n");
  if (!names.includes(DATABASE) || names.some((name) => name !== "" && !/^swarm\/(?!.*(^|\/)\.\.(\/|$))/.test(name))) {
    throw invalid(`${file} is not a backup of a manager`);
  }
  const part = join(dataRoot, ".swarm-restore");
  removeTree(part);
  mkdirSync(part, { recursive: true, mode: 0o700 });
  try {
    tar("--extract", "--file", file, "--directory", part, "--same-permissions");
    chmodSync(join(part, "swarm"), 0o700);
    const managers = managersOf(join(part, "swarm"));
    const reachable = force ? [] : await Promise.all(managers.map(isListening));
    const running = managers.find((_addr, index) => reachable[index]);
    if (running) {
      throw new SkeinError(
        "conflict",
        `the swarm of this backup is still running: a manager is listening on ${running}`,
        {
          hint:
            "a manager cannot return to a running swarm with old state; rejoin instead (see docker swarm join-token manager). " +
            "If that manager belongs to a different swarm, use --force",
        },
      );
    }
    writeFileSync(restoreMarker(join(part, "swarm")), "");
    syncTree(part);
    removeTree(swarmDir);
    renameSync(join(part, "swarm"), swarmDir);
    syncDirectory(dataRoot);
    return managers.length > 1;
  } finally {
    removeTree(part);
  }
}

/** Returns the addresses of all managers recorded in a manager's state, including its own. */
function managersOf(stateDir: string): string[] {
  const book = new AddressBook(stateDir);
  const own = readState(stateDir)?.advertiseAddr;
  return [...new Set([...book.nodes.flatMap((node) => book.addrOf(node) ?? []), ...(own ? [own] : [])])];
}

/** Reports whether the address accepts TCP connections. */
function isListening(address: string): Promise<boolean> {
  return new Promise((done) => {
    const { host, port } = parseHostPort(address, 2377);
    const socket = connect({ host, port, timeout: CONNECT_TIMEOUT_MS });
    const end = (connected: boolean) => () => {
      socket.destroy();
      done(connected);
    };
    socket.once("connect", end(true)).once("timeout", end(false)).once("error", end(false));
  });
}

const STOP_FIRST =
  "stop skeind first (if it was killed, its etcd is still running: start skeind, then stop it); containers keep running";

const inUse = (dataRoot: string, hint = STOP_FIRST) =>
  new SkeinError("conflict", `the swarm's state in ${dataRoot} is in use`, { hint });

/** Locks the data root so that skeind cannot start. Throws if skeind is running. */
function lockState(dataRoot: string): Disposable {
  const lock = lockDataRoot(dataRoot);
  if (!lock) throw inUse(dataRoot);
  return lock;
}

/**
 * Archives the state while holding etcd's lock on its database. Throws if etcd has the lock, because the copy would be
 * inconsistent.
 */
function archiveFiles(dataRoot: string, file: string): void {
  const lock = ["--nonblock", "--conflict-exit-code", String(LOCKED), join(dataRoot, DATABASE)];
  const create = ["--create", "--file", file, "--directory", dataRoot, `--exclude=swarm/${BACKUP_DIR}`, "swarm"];
  const result = spawnSync("flock", [...lock, "tar", ...create], { encoding: "utf8" });
  if (result.status === LOCKED) throw inUse(dataRoot);
  outputOf(result);
}

const tar = (...args: string[]): string => outputOf(spawnSync("tar", args, { encoding: "utf8" }));

function outputOf({ status, stdout, stderr, error }: SpawnSyncReturns<string>): string {
  if (status === 0) return stdout;
  throw new SkeinError("internal", `tar: ${stderr?.trim() || error?.message}`);
}
