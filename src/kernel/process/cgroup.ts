/** Locates, reads and removes containers' cgroups, for cgroup v1 (one hierarchy per controller) and v2. */
import { existsSync, readdirSync, readFileSync, rmdirSync, statfsSync, writeFileSync } from "node:fs";
import { errnoOf } from "../../base/errors.ts";
import { readFileIfAny } from "../../base/storage/file.ts";

/** The cgroup hierarchies that are mounted on this host. */
export interface CgroupTrees {
  readonly unified: boolean;
  /** The mount point of each v1 controller, or that of the unified hierarchy under the key "". */
  readonly mounts: ReadonlyMap<string, string>;
  /** All hierarchies. runc creates a cgroup in each, including the unified one in hybrid mode. */
  readonly roots: readonly string[];
}

/** Parses /proc/self/mountinfo. Hybrid mode counts as v1, because its unified hierarchy has no controllers. */
export function parseTrees(mountinfo: string): CgroupTrees {
  const v1 = new Map<string, string>();
  let unified: string | undefined;
  for (const line of mountinfo.split("\n")) {
    const [left = "", right = ""] = line.split(" - ");
    const mountPoint = left.split(" ")[4];
    const [type, , options = ""] = right.split(" ");
    if (!mountPoint) continue;
    if (type === "cgroup2") unified ??= mountPoint;
    if (type !== "cgroup") continue;
    for (const option of options.split(",")) {
      if (option !== "rw" && option !== "ro" && !v1.has(option)) v1.set(option, mountPoint);
    }
  }
  const roots = [...new Set([...v1.values(), ...(unified === undefined ? [] : [unified])])];
  if (v1.has("memory") || v1.has("pids") || unified === undefined) return { unified: false, mounts: v1, roots };
  return { unified: true, mounts: new Map([["", unified]]), roots };
}

const CGROUP_MAGIC = 0x27e0eb;
const CGROUP2_MAGIC = 0x63677270;

let trees: CgroupTrees | undefined;

export function cgroupTrees(): CgroupTrees {
  trees ??= parseTrees(readFileSync("/proc/self/mountinfo", "utf8"));
  return trees;
}

/** Whether controllers are split between v1 hierarchies and the unified one. */
export function hasMixedControllers(mountinfo = readFileSync("/proc/self/mountinfo", "utf8")): boolean {
  const { unified, roots, mounts } = parseTrees(mountinfo);
  if (unified) return false;
  const beside = roots.filter((root) => ![...mounts.values()].includes(root));
  return beside.some((root) => (readFileIfAny(`${root}/cgroup.controllers`) ?? "").trim() !== "");
}

/** The mount point of the cgroup v2 hierarchy, in unified or hybrid mode, unless another mount covers it. */
export function unifiedRoot(): string | undefined {
  const places = [...readFileSync("/proc/self/mounts", "utf8").matchAll(/^\S+ (\S+) cgroup2 /gm)];
  return places
    .map(([, place = ""]) => place)
    .find((place) => existsSync(place) && statfsSync(place).type === CGROUP2_MAGIC);
}

/** The version that `docker info` reports: "2" only if the unified hierarchy has the controllers. */
export const cgroupVersion = (): "1" | "2" => (cgroupTrees().unified ? "2" : "1");

/** The directory of the cgroup `path` for a controller, or undefined if the controller is not mounted. */
export function cgroupDir(path: string, controller: string): string | undefined {
  const { unified, mounts } = cgroupTrees();
  const mountPoint = mounts.get(unified ? "" : controller);
  return mountPoint === undefined ? undefined : `${mountPoint}${path}`;
}

/**
 * The number of OOM kills in this cgroup. Never throws, because a container's exit must be handled even if the file is
 * unreadable.
 */
export function oomKills(path: string): number {
  const dir = cgroupDir(path, "memory");
  if (!dir) return 0;
  const file = cgroupTrees().unified ? "memory.events" : "memory.oom_control";
  try {
    return Number(/^oom_kill (\d+)$/m.exec(readFileSync(`${dir}/${file}`, "utf8"))?.[1] ?? 0);
  } catch {
    return 0;
  }
}

/** The processes in a cgroup and its descendants; none if it does not exist. */
export function cgroupProcesses(path: string): number[] {
  const dirs = [cgroupDir(path, "pids"), ...cgroupTrees().roots.map((root) => `${root}${path}`)];
  const dir = dirs.find((each) => each !== undefined && isCgroup(each));
  return dir === undefined ? [] : processesBelow(dir);
}

/**
 * Whether a directory is on a cgroup file system. If a hierarchy is covered or unmounted, crun writes `cgroup.procs` as
 * an ordinary file, and the PID in it may since have been reused.
 */
function isCgroup(dir: string): boolean {
  try {
    return [CGROUP_MAGIC, CGROUP2_MAGIC].includes(statfsSync(dir).type);
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return false;
    throw error;
  }
}

function processesBelow(dir: string): number[] {
  try {
    // A process of another PID namespace is listed as 0.
    const own = readFileSync(`${dir}/cgroup.procs`, "utf8")
      .split("\n")
      .map(Number)
      .filter((pid) => pid > 0);
    const children = readdirSync(dir, { withFileTypes: true }).filter((entry) => entry.isDirectory());
    return [...own, ...children.flatMap(({ name }) => processesBelow(`${dir}/${name}`))];
  } catch (error) {
    // The cgroup was just removed, or it is a threaded cgroup, whose processes an ancestor lists.
    if (["ENOENT", "ENODEV", "ENOTSUP"].includes(errnoOf(error) ?? "")) return [];
    throw error;
  }
}

export function thawCgroup(path: string): void {
  const dir = cgroupDir(path, "freezer");
  const [file, value] = cgroupTrees().unified ? ["cgroup.freeze", "0"] : ["freezer.state", "THAWED"];
  if (dir && existsSync(`${dir}/${file}`)) writeFileSync(`${dir}/${file}`, value);
}

export function liftPidsLimit(path: string): void {
  const dir = cgroupDir(path, "pids");
  // With cgroup v2, the directory exists even if the pids controller is not delegated to this host.
  if (dir && existsSync(`${dir}/pids.max`)) writeFileSync(`${dir}/pids.max`, "max");
}

export function liftCpuQuota(path: string): void {
  const dir = cgroupDir(path, "cpu");
  if (!dir) return;
  if (cgroupTrees().unified) writeFileSync(`${dir}/cpu.max`, "max");
  else writeFileSync(`${dir}/cpu.cfs_quota_us`, "-1");
}

/**
 * Removes an empty cgroup from all hierarchies; with `deep`, its descendants first. Cgroups that still have processes
 * remain.
 */
export function removeCgroups(path: string, options: { deep?: boolean } = {}): void {
  for (const mountPoint of cgroupTrees().roots) {
    removeTree(`${mountPoint}${path}`, options.deep ?? false);
  }
}

function removeTree(dir: string, deep: boolean): void {
  try {
    for (const entry of deep ? readdirSync(dir, { withFileTypes: true }) : []) {
      if (entry.isDirectory()) removeTree(`${dir}/${entry.name}`, true);
    }
    rmdirSync(dir);
  } catch (error) {
    const code = errnoOf(error);
    if (code !== "ENOENT" && code !== "EBUSY" && code !== "ENOTEMPTY") throw error;
  }
}
