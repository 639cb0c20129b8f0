/**
 * Tracks resources that a test creates outside labs and the run's directory. Each is recorded before it is created, so
 * that it is removed even if the test's process is killed (leftovers.ts).
 */
import { spawnSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync, lstatSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { type ProcessRef, processRef } from "../../src/base/process/process.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { removeCgroups } from "../../src/kernel/process/cgroup.ts";

/** Every remover ignores a missing resource. */
const removers = {
  netns: (name: string) => void spawnSync("ip", ["netns", "delete", name]),
  link: (name: string) => void spawnSync("ip", ["link", "delete", name]),
  directory: (path: string) => removeTree(path),
  /** The parent cgroup is removed with its last child. */
  cgroup(path: string) {
    removeCgroups(path, { deep: true });
    if (dirname(path) !== "/") removeCgroups(dirname(path));
  },
};

interface Entry {
  readonly owner: ProcessRef | undefined;
  readonly kind: keyof typeof removers;
  readonly name: string;
}

const SUFFIX = ".outside";

function remove(file: string, { kind, name }: Entry): void {
  removers[kind](name);
  rmSync(file, { force: true });
}

/** Records a resource that this process is about to create. Disposing of the result removes it. */
export function outside(kind: Entry["kind"], name: string): Disposable {
  const entry = { owner: processRef(process.pid), kind, name };
  const file = join(tmpdir(), randomUUID());
  writeFileSync(file, JSON.stringify(entry));
  renameSync(file, file + SUFFIX);
  return { [Symbol.dispose]: () => remove(file + SUFFIX, entry) };
}

/** Returns the resources recorded in a run's directory. */
export function outsideOf(dir: string): { owner: Entry["owner"]; remove(): void }[] {
  const files = (existsSync(dir) ? readdirSync(dir) : []).filter((name) => name.endsWith(SUFFIX));
  return files.flatMap((name) => {
    const file = join(dir, name);
    const entry = read(file);
    return entry ? [{ owner: entry.owner, remove: () => remove(file, entry) }] : [];
  });
}

function read(file: string): Entry | undefined {
  try {
    // The directory is world-writable, so trust only this user's files.
    return lstatSync(file).uid === process.getuid?.() ? JSON.parse(readFileSync(file, "utf8")) : undefined;
  } catch {
    // Its owner has just removed it.
    return undefined;
  }
}
