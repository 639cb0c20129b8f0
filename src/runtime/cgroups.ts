/**
 * Cgroup drivers and the cgroup paths of containers. With "cgroupfs" the OCI runtime creates the cgroups. With
 * "systemd" it requests a scope in a slice, named "SLICE:docker:ID" as in Docker, because monitoring tools recognize
 * containers by that name. Pure.
 */
import { posix } from "node:path";
import { invalid } from "../base/errors.ts";

export type CgroupDriver = "cgroupfs" | "systemd";

export interface CgroupLocation {
  readonly driver: CgroupDriver;
  /** The default parent: a path, or a slice. */
  readonly parent: string;
}

const defaultParents: Readonly<Record<CgroupDriver, string>> = { cgroupfs: "/skein", systemd: "system.slice" };

/** Applies the defaults; throws if the parent is invalid for the driver. */
export function cgroupLocation(options: {
  readonly cgroupDriver?: CgroupDriver;
  readonly cgroupParent?: string;
}): CgroupLocation {
  const { cgroupDriver: driver = "cgroupfs", cgroupParent } = options;
  const parent = cgroupParent || defaultParents[driver];
  checkParent(driver, parent);
  return { driver, parent: driver === "systemd" ? parent : posix.join("/", parent) };
}

/** Throws Docker's error if the parent is invalid for the driver. "" selects the default. */
export function checkParent(driver: CgroupDriver, parent: string): void {
  if (driver === "systemd" && parent !== "" && !/^.+\.slice$/.test(parent)) {
    throw invalid('cgroup-parent for systemd cgroup should be a valid slice named as "xxx.slice"');
  }
}

/** The `cgroupsPath` of the OCI spec. `own` is the container's `--cgroup-parent`. */
export function cgroupsPath({ driver, parent }: CgroupLocation, id: string, own = ""): string {
  checkParent(driver, own);
  if (driver === "systemd") return `${own || parent}:docker:${id}`;
  return posix.join(own.startsWith("/") ? own : posix.join(parent, own), id);
}

/**
 * Converts a `cgroupsPath` to a directory relative to each hierarchy's root. The slice "a-b.slice" is nested in
 * "a.slice".
 */
export function cgroupOf(path: string): string {
  const scope = scopeOf(path);
  if (scope === undefined) return path;
  const [slice = ""] = path.split(":");
  const parts = slice === "-.slice" ? [] : slice.replace(/\.slice$/, "").split("-");
  const above = parts.map((_, index) => `/${parts.slice(0, index + 1).join("-")}.slice`);
  return `${above.join("")}/${scope}`;
}

/** The systemd unit of a `cgroupsPath`, if it has one. */
export function scopeOf(path: string): string | undefined {
  const [, , id] = path.startsWith("/") ? [] : path.split(":");
  return id === undefined ? undefined : scopeNamed(id);
}

export const scopeNamed = (id: string): string => `docker-${id}.scope`;
