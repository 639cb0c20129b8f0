/**
 * Cgroups of the lab, on the hybrid layout (one tree per controller) and on the unified one: all that the kernel leaves when
 * a host's namespaces go.
 */
import { existsSync, readdirSync, writeFileSync } from "node:fs";
import { errnoOf } from "../base/errors.ts";
import { cgroupTrees, removeCgroups } from "../kernel/process/cgroup.ts";

/** The roots of all cgroup trees of this machine. */
const roots = (): readonly string[] => cgroupTrees().roots;

/**
 * Lets all processes of a cgroup, and below it, run again. On the hybrid layout a frozen one (a paused container) does not
 * even die.
 */
export function thawCgroup(name: string): void {
  for (const root of roots()) if (existsSync(`${root}/${name}/freezer.state`)) thawTree(`${root}/${name}`);
}

function thawTree(path: string): void {
  try {
    writeFileSync(`${path}/freezer.state`, "THAWED");
    for (const entry of readdirSync(path, { withFileTypes: true })) {
      if (entry.isDirectory()) thawTree(`${path}/${entry.name}`);
    }
  } catch (error) {
    // Gone in the meantime, as it is wanted.
    if (errnoOf(error) !== "ENOENT" && errnoOf(error) !== "ENODEV") throw error;
  }
}

/** Removes a cgroup and all below it from every tree; those with living processes stay. */
export const removeCgroup = (name: string): void => removeCgroups(`/${name.replace(/^\//, "")}`, { deep: true });

/** Where a cgroup still exists. */
export function leftoverCgroups(name: string): string[] {
  return roots()
    .map((root) => `${root}/${name}`)
    .filter((path) => {
      try {
        readdirSync(path);
        return true;
      } catch {
        return false;
      }
    });
}
