/** Serves backups of this manager, one at a time (`protocol.ts`). */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, mkdirSync } from "node:fs";
import { createServer, type ServerResponse } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { Mutex } from "../../../../base/async.ts";
import { errnoOf, messageOf, SkeinError } from "../../../../base/errors.ts";
import { SocketDirectory } from "../../../../base/storage/file.ts";
import { removeTree, removeTreeLater } from "../../../../base/storage/remove-tree.ts";
import { retryOnError } from "../../../../base/time/repeat.ts";
import { stopOrphanedEtcd } from "../../../store/etcd/orphans.ts";
import { etcdDir } from "../../../store/etcd/supervisor.ts";
import { type CaptureOptions, capture } from "./capture.ts";
import { BACKUP_DIR, BACKUP_SOCKET, CURRENT_HEADER } from "./protocol.ts";

/** A backup is retried, because a CA rotation replaces certificates and restarts etcd several times within seconds. */
const ATTEMPTS = 5;
const RETRY_MS = 1_000;

async function captureWithRetry(options: CaptureOptions, to: string, signal: AbortSignal) {
  return retryOnError(() => capture(options, to, signal), {
    clock: options.clock,
    delayMs: RETRY_MS,
    signal,
    shouldRetry: (error, attempt) => attempt < ATTEMPTS && !signal.aborted && errnoOf(error) !== "ENOSPC",
    async onRetry(error) {
      options.log.info("failed to copy the manager's state for a backup; retrying", { error });
      await removeTreeLater(to);
    },
  });
}

/** Leaves the response open, so that the client sees a complete one only if tar succeeded. */
async function sendArchive(dir: string, response: ServerResponse, signal: AbortSignal): Promise<void> {
  const tar = spawn("tar", ["--create", "--file", "-", "--directory", dir, "swarm"], {
    stdio: ["ignore", "pipe", "pipe"],
    signal,
  });
  const [[code], errors] = await Promise.all([
    once(tar, "close"),
    text(tar.stderr),
    pipeline(tar.stdout, response, { end: false, signal }),
  ]);
  if (code !== 0) throw new SkeinError("internal", `tar: ${errors.trim()}`);
}

async function respond(options: CaptureOptions, dir: string, response: ServerResponse, signal: AbortSignal) {
  const copy = join(dir, "swarm");
  try {
    signal.throwIfAborted();
    const { isCurrent } = await captureWithRetry(options, copy, signal);
    response.setHeader(CURRENT_HEADER, String(isCurrent));
    await sendArchive(dir, response, signal).finally(() => removeTreeLater(copy));
    response.end();
    options.log.info("sent a backup of this manager to a local client");
  } catch (error) {
    options.log.warn("failed to back up this manager", { error });
    await removeTreeLater(copy).catch(() => {});
    if (response.headersSent) response.destroy();
    else response.writeHead(503).end(messageOf(error));
  }
}

export async function serveBackups(options: CaptureOptions): Promise<AsyncDisposable> {
  const dir = join(options.stateDir, BACKUP_DIR);
  await using undo = new AsyncDisposableStack();
  // A crash may have left a copy, and the etcd that was checking it.
  await stopOrphanedEtcd(etcdDir(join(dir, "swarm", "renewal")), options.clock);
  removeTree(dir);
  mkdirSync(dir, { mode: 0o700 });
  undo.defer(() => removeTreeLater(dir));
  const path = undo.use(new SocketDirectory(dir)).path(BACKUP_SOCKET);
  const queue = new Mutex();
  const server = createServer((_request, response) => {
    const gone = new AbortController();
    response.once("close", () => gone.abort(new Error("the client has disconnected")));
    void queue.run(() => respond(options, dir, response, gone.signal));
  });
  await once(server.listen(path), "listening");
  undo.defer(async () => {
    const closed = once(server.close(), "close");
    server.closeAllConnections();
    await closed;
    await queue.run(() => {});
  });
  chmodSync(path, 0o600);
  return undo.move();
}
