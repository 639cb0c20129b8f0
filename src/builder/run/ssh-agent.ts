/** Forwards the client's SSH agent to a Unix socket on this host, for RUN steps and git. */
import { mkdirSync } from "node:fs";
import { createServer } from "node:net";
import { join } from "node:path";
import { pipeline } from "node:stream/promises";
import { hexId } from "../../base/id.ts";
import type { Fetching } from "./remote.ts";

/** Limits a step's connections, because each costs the daemon a file descriptor and a stream to the client. */
const MAX_CONNECTIONS = 512;

/**
 * Returns the socket's path, which serves until `undo` runs; undefined where the client forwards no agent under `id`.
 */
export async function serveAgent(
  job: Pick<Fetching, "request" | "host">,
  id: string,
  undo: AsyncDisposableStack,
): Promise<string | undefined> {
  const { client } = job.request;
  const first = await client.sshAgent?.(id);
  if (!first) return undefined;
  first.destroy();
  const path = join(job.host.paths.run, "agents", hexId().slice(0, 16));
  mkdirSync(join(path, ".."), { recursive: true, mode: 0o700 });
  const server = createServer((connection) => {
    const carry = async () => {
      const agent = await client.sshAgent?.(id);
      if (agent) await Promise.all([pipeline(connection, agent), pipeline(agent, connection)]);
      else connection.destroy();
    };
    carry().catch(() => connection.destroy());
  });
  server.maxConnections = MAX_CONNECTIONS;
  await new Promise<void>((resolve, reject) => {
    server.once("error", reject);
    server.listen(path, resolve);
  });
  undo.defer(() => void server.close());
  return path;
}
