/** Runs lego for one domain, as an unprivileged user and in a directory in memory that lasts for that one run. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  chownSync,
  closeSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import { proxyEnvironment } from "../../base/http/agents.ts";
import { locateProgram } from "../../base/process/programs.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { parseDuration } from "../../base/time/duration.ts";
import type { HttpsSettings } from "./records.ts";

const MEMORY_DIRECTORY = "/dev/shm";
/** A reserved ID that no account has. Other programs that run as `nobody` could read the keys. */
const LEGO_UID = 65_533;
const TIMEOUT_MS = 180_000;
const MAX_OUTPUT = 16_384;
/** lego sleeps for as long as the CA asks. It may do so only briefly, because the other domains wait meanwhile. */
const MAX_SLEEP_MS = 10_000;

/** The CA has refused a request for now. */
export class CaRateLimit extends Error {
  readonly retryInMs: number;

  constructor(reason: string, retryInMs: number) {
    super(reason);
    this.retryInMs = retryInMs;
  }
}

export interface LegoRequest {
  readonly settings: Pick<HttpsSettings, "email" | "directory" | "directoryCa" | "accountKey">;
  readonly domain: string;
  /** The chain and key to renew if that is due. Without it, a certificate is ordered. */
  readonly current: string | undefined;
  /** Whether to ask the CA when to renew (RFC 9773). */
  readonly usesAri: boolean;
  readonly signal: AbortSignal;
}

/** The files that lego expects, by their path in its directory. */
function inputFiles({ settings: { email, directory, directoryCa, accountKey }, domain, current }: LegoRequest) {
  const account = join("accounts", new URL(directory).host.replaceAll(":", "_"), email);
  const keyAt = current?.indexOf("-----BEGIN PRIVATE KEY");
  return {
    [join(account, "keys", `${email}.key`)]: accountKey,
    "directory-ca.pem": directoryCa,
    // lego must write its answers somewhere, although the proxies compute them by themselves.
    "webroot/unused": "",
    ...(current && {
      // lego looks up the rest of the account by its key.
      [join(account, "account.json")]: JSON.stringify({ email }),
      [`certificates/${domain}.crt`]: current.slice(0, keyAt),
      [`certificates/${domain}.key`]: current.slice(keyAt),
    }),
  };
}

function legoArguments({ settings, domain, current, usesAri }: LegoRequest, dir: string): string[] {
  // Without --dynamic, lego would renew a certificate of less than 30 days on every run.
  const renew = ["renew", "--dynamic", "--no-random-sleep", ...(usesAri ? [] : ["--ari-disable"])];
  return [
    ...[`--path=${dir}`, `--server=${settings.directory}`, `--email=${settings.email}`, "--accept-tos"],
    ...[`--domains=${domain}`, "--key-type=ec256", "--http", `--http.webroot=${dir}/webroot`],
    ...(current ? renew : ["run"]),
  ];
}

/** lego's last log entry, which is its error, on one line. */
export const legoError = (output: string): string =>
  (output.split(/^\d{4}\/\d\d\/\d\d \d\d:\d\d:\d\d /m).at(-1) ?? "")
    .replace(/\s+/g, " ")
    .replace(/^.*(?=acme: error: )/, "")
    .trim();

/** Finds lego's announcement of a long sleep. The CA's reason, if it gave one, is the entry before it. */
function rateLimitIn(output: string): CaRateLimit | undefined {
  for (const found of output.matchAll(/^.*\[DEBUG\] .*\(status: (429|503)\): retrying in (\S+) \(/gm)) {
    const [, status, duration = ""] = found;
    const retryInMs = parseDuration(duration) ?? 0;
    if (retryInMs <= MAX_SLEEP_MS) continue;
    const reason = legoError(output.slice(0, found.index));
    return new CaRateLimit(reason.startsWith("acme: ") ? reason : `the CA responded with status ${status}`, retryInMs);
  }
  return undefined;
}

/** `nodeId` keeps apart the daemons that share a machine. */
export async function runLego(nodeId: string, request: LegoRequest): Promise<string> {
  const program = locateProgram("lego");
  if (!program) throw new Error("the program lego is not installed on the leader");
  const prefix = `skein-acme-${nodeId}-`;
  // A daemon that was killed has left its directory.
  for (const name of readdirSync(MEMORY_DIRECTORY))
    if (name.startsWith(prefix)) removeTree(join(MEMORY_DIRECTORY, name));
  using held = new DisposableStack();
  const dir = held.adopt(mkdtempSync(join(MEMORY_DIRECTORY, prefix)), removeTree);
  for (const [path, content] of Object.entries(inputFiles(request))) {
    mkdirSync(dirname(join(dir, path)), { recursive: true, mode: 0o700 });
    writeFileSync(join(dir, path), content, { mode: 0o600 });
  }
  for (const path of [...readdirSync(dir, { recursive: true, encoding: "utf8" }), "."])
    chownSync(join(dir, path), LEGO_UID, LEGO_UID);
  // The program is run through a descriptor, because its user may have no access to the directory that it is in.
  const child = spawn("/proc/self/fd/3", legoArguments(request, dir), {
    argv0: "lego",
    uid: LEGO_UID,
    gid: LEGO_UID,
    cwd: dir,
    env: {
      ...proxyEnvironment(),
      // Only this log has the delay that the CA asks for.
      LEGO_DEBUG_ACME_HTTP_CLIENT: "true",
      ...(request.settings.directoryCa && { LEGO_CA_CERTIFICATES: join(dir, "directory-ca.pem") }),
    },
    stdio: ["ignore", "ignore", "pipe", held.adopt(openSync(program, "r"), closeSync)],
    signal: request.signal,
    timeout: TIMEOUT_MS,
    killSignal: "SIGKILL",
  });
  let output = "";
  child.stderr?.setEncoding("utf8").on("data", (text) => {
    output = (output + text).slice(-MAX_OUTPUT);
    if (rateLimitIn(output)) child.kill("SIGKILL");
  });
  const [status] = await once(child, "close");
  const limit = status !== 0 && rateLimitIn(output);
  if (limit) throw limit;
  if (status === null) throw new Error(`lego did not finish within ${TIMEOUT_MS / 60_000} minutes`);
  if (status !== 0) throw new Error(legoError(output) || `lego exited with status ${status}`);
  const read = (extension: string) => readFileSync(join(dir, "certificates", `${request.domain}.${extension}`), "utf8");
  return read("crt") + read("key");
}
