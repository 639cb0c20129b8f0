/** Why etcd exited, from its output, and whether new data would help. Pure. */
import * as z from "zod";
import { type EtcdVersion, tooNew } from "./version.ts";
import { parseJsonIfValid } from "../../../base/collections/object.ts";

export interface EtcdFailure {
  /** For users. */
  readonly message: string;
  /** Nothing but the data directory explains it. */
  readonly damaged: boolean;
}

const MAX_CAUSE = 300;
const LogLine = z.object({ level: z.string(), msg: z.string(), error: z.string().optional() });

/** Damage has too many symptoms to list. These are the causes that a new data directory would not remove. */
const environment =
  /no space left|quota exceeded|too many open files|descriptor limit|out of memory|cannot allocate memory|temporarily unavailable|permission denied|operation not permitted|read-only file system|address already in use|assign requested address|already locked|flag provided|verifying flags|\btls\b|x509|certificate|\.(crt|key|pem)\b/i;
const downgrade = /cannot be downgraded|invalid downgrade/;
const incompatible = /incompatible with current running cluster/;

/** `output` is that of one run. `data` is the version that last served from the data directory. */
export function diagnoseExit(output: string, version: EtcdVersion, data: EtcdVersion | undefined): EtcdFailure {
  const cause = causeIn(output);
  if (incompatible.test(cause)) {
    const message = `etcd ${version.text} is incompatible with the swarm's etcd cluster: install the etcd version that the other managers run`;
    return { message, damaged: false };
  }
  if (environment.test(cause)) return { message: `etcd exits: ${cause}`, damaged: false };
  if (downgrade.test(cause)) return { message: tooNew(version, data), damaged: false };
  if (data && data.minor > version.minor) return { message: `${tooNew(version, data)} (${cause})`, damaged: false };
  return { message: `etcd exits, probably because its data is damaged: ${cause}`, damaged: true };
}

/** The first fatal message; otherwise the first line that is not a log entry, as for a Go panic or a usage error. */
function causeIn(output: string): string {
  const lines = output.split("\n").filter((line) => line.trim() !== "");
  const entries = lines.map(parseEntry);
  const fatal = entries.find((entry) => entry?.level === "fatal" || entry?.level === "panic");
  const plain = lines.filter((_line, index) => !entries[index]);
  const described = (entry: (typeof entries)[number]) => entry && [entry.msg, entry.error].filter(Boolean).join(": ");
  const cause =
    described(fatal) ??
    plain.find((line) => /^(panic|fatal error|flag provided)\b/.test(line)) ??
    plain.at(-1) ??
    described(entries.at(-1)) ??
    "no output";
  return cause.replace(/\p{Cc}/gu, " ").slice(0, MAX_CAUSE);
}

function parseEntry(line: string): z.infer<typeof LogLine> | undefined {
  return LogLine.safeParse(parseJsonIfValid(line)).data;
}
