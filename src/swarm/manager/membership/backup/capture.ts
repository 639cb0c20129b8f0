/**
 * Copies a running manager's state directory. The copy is what a crash at one instant could have left, which a manager
 * always recovers from, and it is opened once to prove that.
 *
 * etcd's database is a snapshot from its API, because the file changes in place. Its write-ahead log is only appended
 * to. The order is that in which etcd writes: the database must not be older than the Raft snapshots, nor newer than
 * the log.
 */
import { createHash } from "node:crypto";
import { constants, existsSync, mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { copyFile, open } from "node:fs/promises";
import { dirname, join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { errnoOf, unavailable } from "../../../../base/errors.ts";
import type { Logger } from "../../../../base/log.ts";
import { TEMPORARY_SUFFIX } from "../../../../base/storage/file.ts";
import { type Clock, timeLimit } from "../../../../base/time/clock.ts";
import { retryOnError } from "../../../../base/time/repeat.ts";
import { hasLockedKeys, readCredentials } from "../../../ca/files.ts";
import type { EtcdClient } from "../../../store/etcd/client.ts";
import { readStoreCopy } from "../store/store-copy.ts";

const MEMBER = "etcd/data/member";
/** Files that describe the running etcd process, and are left out of the backup. */
const volatile = new Set(["etcd/etcd.log", "etcd/running.json"]);
const CALL_TIMEOUT_MS = 10_000;
/** Longer than the elections while a CA rotation restarts the managers' etcd. */
const QUORUM_WAIT_MS = 20_000;
const RETRY_MS = 250;
const SNAPSHOT_TIMEOUT_MS = 30 * 60_000;
const DIGEST_BYTES = 32;

export interface CaptureOptions {
  readonly stateDir: string;
  readonly client: () => EtcdClient;
  readonly quorumWaitMs?: number;
  readonly clock: Clock;
  readonly log: Logger;
}

/** The regular files directly in `dir`, relative to the state directory. */
function filesIn(stateDir: string, dir: string): string[] {
  if (!existsSync(join(stateDir, dir))) return [];
  return readdirSync(join(stateDir, dir), { withFileTypes: true })
    .filter((entry) => entry.isFile() && !entry.name.endsWith(TEMPORARY_SUFFIX))
    .map(({ name }) => join(dir, name))
    .filter((name) => !volatile.has(name))
    .sort();
}

/** Reads the keys, certificates and settings. The daemon writes them synchronously, so the result is consistent. */
function readSmallFiles(stateDir: string): { name: string; mode: number; content: Buffer }[] {
  return ["", "certificates", "etcd"]
    .flatMap((dir) => filesIn(stateDir, dir))
    .map((name) => ({ name, mode: statSync(join(stateDir, name)).mode, content: readFileSync(join(stateDir, name)) }));
}

function prepared(path: string): string {
  mkdirSync(dirname(path), { recursive: true, mode: 0o700 });
  return path;
}

/** Skips files that were deleted meanwhile: finished tasks, and what etcd no longer needs. */
async function copyAll(from: string, to: string, dir: string, suffix = ""): Promise<void> {
  for (const name of filesIn(from, dir).filter((file) => file.endsWith(suffix))) {
    try {
      await copyFile(join(from, name), prepared(join(to, name)), constants.COPYFILE_FICLONE);
    } catch (error) {
      if (errnoOf(error) !== "ENOENT") throw error;
    }
  }
}

/** The stream is the database followed by its SHA-256 digest. */
async function saveDatabase({ client, clock }: CaptureOptions, path: string, signal: AbortSignal): Promise<void> {
  // An etcd that has had no quorum since its start accepts connections, but never responds.
  await client().maintenance.status({}, { signal, timeoutMs: CALL_TIMEOUT_MS });
  using limit = timeLimit(clock, SNAPSHOT_TIMEOUT_MS, signal);
  await using file = await open(prepared(path), "wx", 0o600);
  const hash = createHash("sha256");
  let tail = Buffer.alloc(0);
  for await (const { blob } of client().maintenance.snapshot({}, { signal: limit.signal })) {
    const data = Buffer.concat([tail, blob]);
    const body = data.subarray(0, Math.max(0, data.length - DIGEST_BYTES));
    tail = data.subarray(body.length);
    hash.update(body);
    await file.appendFile(body);
  }
  if (!hash.digest().equals(tail)) throw unavailable("etcd's snapshot has a wrong checksum");
}

/**
 * Makes the log record all earlier writes as committed; `--force-new-cluster` discards the others. Raft stores the
 * commit index with the next entry, and the second write ensures that the first is on this member's disk. False without
 * a quorum.
 */
async function flushLog({ client, clock, quorumWaitMs }: CaptureOptions, signal: AbortSignal): Promise<boolean> {
  const request = { key: new TextEncoder().encode("/skein-backup"), value: new Uint8Array() };
  const deadline = clock.steady() + (quorumWaitMs ?? QUORUM_WAIT_MS);
  const write = async () => {
    for (let n = 0; n < 2; n++) await client().kv.put(request, { signal, timeoutMs: CALL_TIMEOUT_MS });
    return true;
  };
  const shouldRetry = () => clock.steady() < deadline;
  return await retryOnError(write, { clock, delayMs: RETRY_MS, signal, shouldRetry }).catch(() => {
    signal.throwIfAborted();
    return false;
  });
}

/**
 * Copies the state into the new directory `to`. Throws if a key or certificate rotation interfered; a retry may
 * succeed. `isCurrent` says that the copy has every write that was acknowledged before the call.
 */
export async function capture(
  options: CaptureOptions,
  to: string,
  signal: AbortSignal,
): Promise<{ isCurrent: boolean }> {
  const { clock, log, stateDir } = options;
  await copyAll(stateDir, to, `${MEMBER}/snap`, ".snap");
  await saveDatabase(options, join(to, MEMBER, "snap/db"), signal);
  const isCurrent = await flushLog(options, signal);
  const files = readSmallFiles(stateDir);
  const credentials = readCredentials(stateDir);
  await copyAll(stateDir, to, `${MEMBER}/wal`, ".wal");
  if (!credentials || !isDeepStrictEqual(files, readSmallFiles(stateDir))) {
    throw unavailable("the manager's keys or certificates changed during the backup");
  }
  for (const { content, mode, name } of files) writeFileSync(prepared(join(to, name)), content, { mode });
  // Include the agent's task records. Without them, a restore on this host would remove the containers of its tasks.
  await copyAll(stateDir, to, "worker");
  signal.throwIfAborted();
  const { view } = await readStoreCopy(credentials, { stateDir: to, clock, log });
  const cluster = view.get("cluster", credentials.identity.o);
  if (!cluster) throw unavailable("this manager has not received the swarm's state yet");
  if (cluster.spec?.encryptionConfig?.autoLockManagers && !hasLockedKeys(to)) {
    throw unavailable("the swarm has autolock, but this manager has not locked its keys yet");
  }
  return { isCurrent };
}
