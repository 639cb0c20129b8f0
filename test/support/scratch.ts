/**
 * Where tests write: a directory for each run, in memory where there is enough of it. Engines force to disk what must outlive a
 * power cut, a thousand times in some files of tests, and whoever writes beside them waits as well.
 */
import { chmodSync, existsSync, mkdirSync, readdirSync, realpathSync, statfsSync } from "node:fs";
import { freemem, tmpdir } from "node:os";
import { isAlive, processRef } from "../../src/base/process/process.ts";

const MEMORY = "/dev/shm";
const TMPFS = 0x01021994;
/** Images and build contexts lie there too. */
const ENOUGH = 6 * 2 ** 30;
/** Short, since sockets lie below it: their paths have 107 characters. */
const own = /^skt(\d+)$/;
/** Without links, as the kernel names mounts. */
const given = realpathSync(tmpdir());
const memory = existsSync(MEMORY) ? realpathSync(MEMORY) : undefined;

function place(): string {
  if (process.env.TMPDIR !== undefined || memory === undefined) return given;
  const { type, bavail, bsize } = statfsSync(memory);
  return type === TMPFS && Math.min(freemem(), bavail * bsize) >= ENOUGH ? memory : given;
}

/** Makes it, and points this process and all that it starts there. */
export function makeScratch(): string {
  const dir = `${place()}/skt${process.pid}`;
  mkdirSync(dir, { recursive: true });
  chmodSync(dir, 0o1777);
  process.env.TMPDIR = dir;
  return dir;
}

export function scratchOfDeadRuns(): string[] {
  return [...new Set([given, memory ?? given])].flatMap((dir) =>
    readdirSync(dir).flatMap((name) => {
      const pid = Number(own.exec(name)?.[1]);
      return pid > 0 && !isAlive(processRef(pid)) ? [`${dir}/${name}`] : [];
    }),
  );
}
