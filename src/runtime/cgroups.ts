/**
 * Who makes containers' cgroups and where. By "cgroupfs" the OCI runtime makes them itself. By "systemd" it asks systemd for a
 * scope below a slice, and names it by "SLICE:docker:ID", as Docker does: tools that look for containers know these names. Pure.
 */
import { posix } from "node:path";
import { invalid } from "../base/errors.ts";

export type CgroupDriver = "cgroupfs" | "systemd";

export interface CgroupLocation {
  readonly driver: CgroupDriver;
  /** Of all containers that name none: a path, or a slice. */
  readonly parent: string;
}

const defaultParents: Readonly<Record<CgroupDriver, string>> = { cgroupfs: "/skein", systemd: "system.slice" };

/** What is not said is the default; throws for a parent that the driver cannot take. */
export function cgroupLocation(asked: {
  readonly cgroupDriver?: CgroupDriver;
  readonly cgroupParent?: string;
}): CgroupLocation {
  const { cgroupDriver: driver = "cgroupfs", cgroupParent } = asked;
  const parent = cgroupParent || defaultParents[driver];
  checkParent(driver, parent);
  return { driver, parent: driver === "systemd" ? parent : posix.join("/", parent) };
}

/** Throws Docker's words for a parent that the driver cannot take; "" is the default. */
export function checkParent(driver: CgroupDriver, parent: string): void {
  if (driver === "systemd" && parent !== "" && !/^.+\.slice$/.test(parent)) {
    throw invalid('cgroup-parent for systemd cgroup should be a valid slice named as "xxx.slice"');
  }
}

/** As OCI runtimes take it. `parent`: the container's own. */
export function cgroupsPath({ driver, parent }: CgroupLocation, id: string, own = ""): string {
  checkParent(driver, own);
  if (driver === "systemd") return `${own || parent}:docker:${id}`;
  return posix.join(own.startsWith("/") ? own : posix.join(parent, own), id);
}

/** The directory that comes of it, below each hierarchy's root. Slices lie in those that their names begin with. */
export function cgroupOf(path: string): string {
  const scope = scopeOf(path);
  if (scope === undefined) return path;
  const [slice = ""] = path.split(":");
  const parts = slice === "-.slice" ? [] : slice.replace(/\.slice$/, "").split("-");
  const above = parts.map((_, index) => `/${parts.slice(0, index + 1).join("-")}.slice`);
  return `${above.join("")}/${scope}`;
}

/** The name of systemd's unit for it, if it has one. */
export function scopeOf(path: string): string | undefined {
  const [, , id] = path.startsWith("/") ? [] : path.split(":");
  return id === undefined ? undefined : scopeNamed(id);
}

export const scopeNamed = (id: string): string => `docker-${id}.scope`;
