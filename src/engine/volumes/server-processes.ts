/** Finds the known database servers among a container's processes, and the paths that show where their files are. */
import { readFileSync } from "node:fs";
import { readdir, readFile, readlink } from "node:fs/promises";
import { posix } from "node:path";
import { type DatabaseServer, databaseOfProcess, mayBeDatabase } from "../../base/databases.ts";

/** A server locks its files early, so they have low numbers. It may have many thousands open. */
const MAX_DESCRIPTORS = 256;
const MAX_TABLESPACES = 256;

export interface ServerProcess {
  readonly server: DatabaseServer;
  /** Returns the targets of the links by which its data directory continues elsewhere. This reads that directory. */
  readonly links?: () => Promise<string[]>;
  /** Its working directory and the files that it has locked, as the container names them. */
  readonly paths: readonly string[];
  /** It runs on a virtual machine, such as Java's, which takes long to open its files. */
  readonly startsSlowly: boolean;
}

interface ProcessEntry {
  readonly pid: number;
  readonly parent: number;
  readonly name: string;
}

/** Each of these reads fails if the process has exited meanwhile. */
const orEmpty = (read: Promise<string>): Promise<string> => read.catch(() => "");

function entryOf(proc: string, pid: number): ProcessEntry | [] {
  try {
    const [, name = "", parent] =
      /^\d+ \((.*)\) [^Z] (\d+) [^)]*$/s.exec(readFileSync(`${proc}/${pid}/stat`, "utf8")) ?? [];
    return parent === undefined ? [] : { pid, name, parent: Number(parent) };
  } catch {
    return [];
  }
}

async function lockedFiles(dir: string): Promise<string[]> {
  const descriptors = (await readdir(`${dir}/fd`).catch(() => [])).map(Number).sort((a, b) => a - b);
  const locked: string[] = [];
  for (const fd of descriptors.slice(0, MAX_DESCRIPTORS)) {
    if (/^lock:/m.test(await orEmpty(readFile(`${dir}/fdinfo/${fd}`, "utf8"))))
      locked.push(await orEmpty(readlink(`${dir}/fd/${fd}`)));
  }
  return locked;
}

/** PostgreSQL links to its write-ahead log and its tablespaces, and locks no file there. */
async function postgresLinks(dir: string): Promise<string[]> {
  const data = await orEmpty(readlink(`${dir}/cwd`));
  const tablespaces = await readdir(`${dir}/cwd/pg_tblspc`).catch(() => []);
  const targets: string[] = [];
  for (const link of ["pg_wal", "pg_xlog", ...tablespaces.slice(0, MAX_TABLESPACES).map((oid) => `pg_tblspc/${oid}`)]) {
    const target = await orEmpty(readlink(`${dir}/cwd/${link}`));
    if (target) targets.push(posix.resolve("/", data, posix.dirname(link), target));
  }
  return targets;
}

/**
 * `pids` are all processes of the container, and `main` is its first. Only that one's descendants count, which leaves
 * out execs and health checks. Nothing here accesses the container's file systems.
 */
export async function findServers(main: number, pids: readonly number[], proc = "/proc"): Promise<ServerProcess[]> {
  const entries = pids.flatMap((pid) => entryOf(proc, pid));
  const children = Map.groupBy(entries, ({ parent }) => parent);
  const queue = entries.filter(({ pid }) => pid === main);
  const servers: ServerProcess[] = [];
  for (const { pid, name } of queue) {
    const dir = `${proc}/${pid}`;
    const args = mayBeDatabase(name) ? await orEmpty(readFile(`${dir}/cmdline`, "utf8")) : "";
    const server = args === "" ? undefined : databaseOfProcess(name, args.split("\0"));
    if (server) {
      const paths = [await orEmpty(readlink(`${dir}/cwd`)), ...(await lockedFiles(dir))].filter(Boolean);
      const links = server.name === "PostgreSQL" && { links: () => postgresLinks(dir) };
      servers.push({ server, paths, ...links, startsSlowly: name === "java" || name === "beam.smp" });
    }
    // PostgreSQL has a process for each connection. Other servers may be the child of a wrapper of the same name.
    const below = children.get(pid) ?? [];
    queue.push(...(server ? below.filter((child, index) => child.name !== name || index === 0) : below));
  }
  return servers;
}
