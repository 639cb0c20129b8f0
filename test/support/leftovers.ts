/** What tests leave when their process ends before they have cleared up: labs, processes, mounts, devices, files. */
import { readdirSync, readFileSync, readlinkSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { terminate, isAlive, type ProcessRef, parentOf, processRef } from "../../src/base/process/process.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { mountPointsIn, unmount } from "../../src/kernel/mounts/mount.ts";
import { thawCgroup } from "../../src/lab/cgroup.ts";
import { removeOrphans } from "../../src/lab/orphans.ts";
import { ownerOf } from "../../src/lab/owner.ts";
import { outsideOf } from "./external-resources.ts";
import { scratchOfDeadRuns } from "./scratch.ts";

/** Scripts clear up themselves when they are asked to end. */
const GRACE_MS = 2_000;
const END_MS = 5_000;

/** Of a process, which may end at any time. */
function ask(pid: number, name: string, read = (path: string) => readFileSync(path, "latin1")): string {
  try {
    return read(`/proc/${pid}/${name}`);
  } catch {
    return "";
  }
}

const pidSpaceOf = (pid: number) => ask(pid, "ns/pid", (path) => readlinkSync(path));

/** Says by what a process has inherited whether it is to go. */
type Doomed = (env: NodeJS.ProcessEnv) => boolean;

/** With all below them: a container has an environment of its own. Among other pids than ours an owner means somebody else. */
function processesOf(isDoomed: Doomed): ProcessRef[] {
  const pids = readdirSync("/proc").map(Number).filter(Number.isInteger);
  const children = Map.groupBy(pids, parentOf);
  const ours = pidSpaceOf(process.pid);
  const envOf = (pid: number) =>
    Object.fromEntries(
      ask(pid, "environ")
        .split("\0")
        .map((word) => word.split("=", 2)),
    );
  const found = new Set(pids.filter((pid) => pid !== process.pid && pidSpaceOf(pid) === ours && isDoomed(envOf(pid))));
  for (const pid of found) for (const child of children.get(pid) ?? []) if (child !== process.pid) found.add(child);
  return [...found].flatMap((pid) => processRef(pid) ?? []);
}

async function endAll(isDoomed: Doomed): Promise<void> {
  // Again, for what was started meanwhile.
  for (let all = processesOf(isDoomed); all.length > 0; all = processesOf(isDoomed)) {
    // A shim's socket lies in containerd's place whatever it is told, and a paused container does not even die.
    const sockets = all.map(({ pid }) => /^unix:\/\/(\/run\/containerd\/s\/\w+)$/.exec(ask(pid, "cwd/address"))?.[1]);
    const freezers = all.map(({ pid }) => /:freezer:\/(skein.+)/.exec(ask(pid, "cgroup"))?.[1]);
    for (const name of freezers) if (name) thawCgroup(name);
    await Promise.all(all.map((ref) => terminate(ref, "SIGTERM", GRACE_MS)));
    const ended = await Promise.all(all.map((ref) => terminate(ref, "SIGKILL", END_MS)));
    for (const path of sockets) if (path) rmSync(path, { force: true });
    const stay = all.filter((_, index) => !ended[index]).map(({ pid }) => pid);
    if (stay.length > 0) return console.log(`processes of tests do not end: ${stay.join(", ")}`);
  }
}

/** All of the run with that directory, which is over. Gives the names of the labs among it. */
export async function removeRun(dir: string): Promise<string[]> {
  await endAll(({ TMPDIR }) => `${TMPDIR}/`.startsWith(`${dir}/`));
  const labs = await removeOrphans();
  for (const each of outsideOf(dir)) each.remove();
  for (const at of mountPointsIn(dir).reverse()) unmount(at);
  removeTree(dir);
  return labs;
}

/** Of files of tests that are gone, and of runs. Gives the names of the labs among it. */
export async function removeLeftovers(): Promise<string[]> {
  // Asked first: whoever is gone now has no process left afterwards.
  const made = outsideOf(tmpdir()).filter(({ owner }) => !isAlive(owner));
  const labs = await removeOrphans();
  await endAll((env) => ownerOf(env) !== undefined && !isAlive(ownerOf(env)));
  for (const each of made) each.remove();
  for (const dir of scratchOfDeadRuns()) labs.push(...(await removeRun(dir)));
  return labs;
}
