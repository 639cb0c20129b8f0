/** Requests a backup from a running manager (`swarm/manager/membership/backup/protocol.ts`). */
import { once } from "node:events";
import { createWriteStream } from "node:fs";
import { get, type IncomingMessage } from "node:http";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { errnoOf, SkeinError } from "../base/errors.ts";
import { SocketDirectory } from "../base/storage/file.ts";
import { BACKUP_DIR, BACKUP_SOCKET, CURRENT_HEADER } from "../swarm/manager/membership/backup/protocol.ts";

const failure = (reason: string) =>
  new SkeinError("unavailable", `failed to back up the running manager: ${reason}`, {
    hint: "repeat the command, or stop skeind first; containers keep running",
  });

/** Requests the backup and returns the response, or undefined if no manager is listening. */
async function request(stateDir: string): Promise<IncomingMessage | undefined> {
  try {
    using dir = new SocketDirectory(join(stateDir, BACKUP_DIR));
    const [response] = await once(get({ socketPath: dir.path(BACKUP_SOCKET), agent: false }), "response");
    return response;
  } catch (error) {
    if (["ENOENT", "ECONNREFUSED"].includes(errnoOf(error) ?? "")) return undefined;
    throw error;
  }
}

/** Writes the archive to `file`. Returns undefined if no manager runs in `stateDir`. */
export async function backUpOnline(stateDir: string, file: string): Promise<{ isCurrent: boolean } | undefined> {
  try {
    const response = await request(stateDir);
    if (!response) return undefined;
    if (response.statusCode !== 200) throw failure(await text(response));
    await pipeline(response, createWriteStream(file));
    return { isCurrent: response.headers[CURRENT_HEADER] === "true" };
  } catch (error) {
    throw errnoOf(error) === "ECONNRESET" ? failure("skeind closed the connection; its log has the reason") : error;
  }
}
