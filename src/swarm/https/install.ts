/** The node's side of a delivery: installs a configuration in a proxy's container. */
import { buffer } from "node:stream/consumers";
import { pack } from "tar-stream";
import { SkeinError } from "../../base/errors.ts";
import { readText } from "../../base/storage/file.ts";
import type { Clock } from "../../base/time/clock.ts";
import { pollUntil } from "../../base/time/repeat.ts";
import { type ProxyConfiguration, SERVED_SOCKET } from "./haproxy.ts";
import { PROXY_DIRECTORY } from "./proxy-spec.ts";

const RELOAD_TIMEOUT_MS = 30_000;

/** A configuration that HAProxy refuses never replaces the current one. The first one ends the start script's wait. */
const installScript = `set -e; umask 077; cd ${PROXY_DIRECTORY}
rm -rf new; mkdir new; tar -xf - -C new
haproxy -c -f ${PROXY_DIRECTORY}/new/haproxy.cfg
if [ -e current ]; then rm -rf current; mv new current; kill -USR2 1; else mv new current; fi`;

export interface ProxyContainer {
  readonly pid: number;
  /** Runs a command in the container as its user. */
  run(command: string[], input: Buffer): Promise<{ exitCode: number; output: string }>;
}

/** The hash of the configuration that the proxy serves. It is "" before the first one, and in the midst of a reload. */
export function servedHash({ pid }: ProxyContainer): string {
  const sockets = readText(`/proc/${pid}/net/unix`).matchAll(new RegExp(`@${SERVED_SOCKET}([0-9a-f]{32})`, "g"));
  const hashes = [...new Set([...sockets].map(([, hash = ""]) => hash))];
  return hashes.length === 1 ? (hashes[0] ?? "") : "";
}

export async function installConfiguration(
  container: ProxyContainer,
  { hash, files }: ProxyConfiguration,
  clock: Clock,
): Promise<void> {
  const isServed = () => servedHash(container) === hash;
  if (isServed()) return;
  const archive = pack();
  for (const [name, content] of Object.entries(files)) archive.entry({ name, mode: 0o600 }, content);
  archive.finalize();
  const { exitCode, output } = await container.run(["sh", "-c", installScript], await buffer(archive));
  if (exitCode !== 0) {
    const lines = output.trim().split("\n");
    const reason = lines.find((line) => line.includes("[ALERT]")) ?? lines.at(-1);
    throw new SkeinError("internal", `the configuration was not installed: ${reason || `exit status ${exitCode}`}`);
  }
  if (!(await pollUntil(isServed, { clock, delayMs: 50, timeoutMs: RELOAD_TIMEOUT_MS })))
    throw new SkeinError("internal", "HAProxy did not load the configuration; see the task's log");
}
