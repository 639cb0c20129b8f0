/** The OCI runtimes of this host: programs that make a container of a bundle. */
import { spawnSync } from "node:child_process";
import { accessSync, constants, statSync } from "node:fs";
import { delimiter, join } from "node:path";
import { invalid } from "../base/errors.ts";
import { writeFileAtomicNoSync } from "../base/storage/file.ts";

export interface OciRuntime {
  readonly name: string;
  /** Absolute path of the program. */
  readonly path: string;
}

/** In order of preference: crun takes half of runc's time for a start and a third of it for an exec. */
const known = ["crun", "runc"];
/** What Docker calls the shim that runs runc. */
const aliases: Readonly<Record<string, string>> = { "io.containerd.runc.v2": "runc" };

/** Those that are installed, the default first, then `more`, which must be there. `preferred` must be among them. */
export function findRuntimes(
  preferred?: string,
  path = process.env.PATH ?? "",
  more: readonly OciRuntime[] = [],
): OciRuntime[] {
  const added = more.map(({ name, path: program }) => {
    if (name === "runc") throw invalid("--add-runtime: the name runc is reserved for the one that is installed");
    if (!/^[A-Za-z\d][\w.-]*$/.test(name))
      throw invalid(`--add-runtime: ${JSON.stringify(name)} is no name for a runtime`);
    const there = findProgram(program, path);
    if (!there) throw invalid(`--add-runtime ${name}: ${program} is not a program`);
    return { name, path: there };
  });
  const own = known.filter((name) => !more.some((one) => one.name === name));
  const found = own.flatMap((name) => {
    const program = findProgram(name, path);
    return program ? [{ name, path: program }] : [];
  });
  const [first, second] = found;
  if (first?.name === "crun" && second && isOldCrun(first.path)) found.reverse();
  found.push(...added);
  if (preferred === undefined) return found;
  const chosen = found.find(({ name }) => name === (aliases[preferred] ?? preferred));
  if (!chosen) {
    const names = found.map(({ name }) => name).join(", ") || "none";
    throw invalid(`--default-runtime ${preferred}: not found; there are: ${names}`);
  }
  return [chosen, ...found.filter((one) => one !== chosen)];
}

/** Ubuntu 22.04 has one, which comes with Podman. It knows no recursive read-only mounts. */
function isOldCrun(path: string): boolean {
  const { stdout } = spawnSync(path, ["--version"], { encoding: "utf8", timeout: 5_000 });
  return /^crun version 0\./.test(stdout ?? "");
}

/** Private first: else the host would lose it, too. */
const VIEW = 'mount -n --make-private /sys/fs/cgroup; umount -n -l /sys/fs/cgroup/unified; exec "$0" "$@"';

/**
 * Where controllers of both cgroup versions are in use, crun starts nothing: there it runs in a mount namespace that shows
 * version 1 only. Mounts are carried between that and the host's own as before, so a container sees, and shares, the same.
 */
export function oneCgroupVersion(dir: string): (runtime: OciRuntime) => OciRuntime {
  const path = join(dir, "crun");
  let written: string | undefined;
  return (runtime) => {
    if (runtime.name !== "crun") return runtime;
    if (runtime.path !== written) {
      const real = `'${runtime.path.replaceAll("'", "'\\''")}'`;
      const script = `#!/bin/sh\nexec unshare --mount --propagation unchanged sh -c '${VIEW}' ${real} "$@"\n`;
      writeFileAtomicNoSync(path, script, 0o755);
      written = runtime.path;
    }
    return { name: runtime.name, path };
  };
}

/** The runtime that a user means; "" is the default. Throws Docker's words. */
export function runtimeNamed(runtimes: readonly OciRuntime[], name: string): OciRuntime {
  const found = name === "" ? runtimes[0] : runtimes.find((one) => one.name === (aliases[name] ?? name));
  if (found) return found;
  if (name === "") throw invalid("no OCI runtime is installed: runc or crun");
  throw invalid(`unknown or invalid runtime name: ${name}`);
}

/** By its absolute path, or a name that is in `path`. */
export function findProgram(name: string, path = process.env.PATH ?? ""): string | undefined {
  if (name.includes("/")) return name.startsWith("/") && isProgram(name) ? name : undefined;
  return path
    .split(delimiter)
    .filter((dir) => dir.startsWith("/"))
    .map((dir) => join(dir, name))
    .find(isProgram);
}

function isProgram(path: string): boolean {
  try {
    accessSync(path, constants.X_OK);
    return statSync(path).isFile();
  } catch {
    return false;
  }
}
