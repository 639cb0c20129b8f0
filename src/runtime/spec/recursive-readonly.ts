/** Recursive read-only mounts (`rro`), which need support from both the kernel and the OCI runtime. */
import { execFile } from "node:child_process";
import { stat } from "node:fs/promises";
import { release } from "node:os";
import { promisify } from "node:util";
import { invalid, messageOf } from "../../base/errors.ts";
import type { OciRuntime } from "../oci.ts";
import type { ContainerSpec } from "../types.ts";

const run = promisify(execFile);
/** Why `rro` is unsupported, by the runtime's path; undefined if it is supported. */
const reasons = new Map<string, Promise<string | undefined>>();

/** mount_setattr(2) came with Linux 5.12. */
function kernelCan(version: string): boolean {
  const [major = 0, minor = 0] = version.split(/[.-]/).map(Number);
  return major > 5 || (major === 5 && minor >= 12);
}

/** crun supports `rro` since 1.4, but has the `features` command only since 1.8.6. */
export function crunCan(version: string): boolean {
  const [, major, minor] = /^crun version (\d+)\.(\d+)/m.exec(version) ?? [];
  return Number(major) > 1 || (Number(major) === 1 && Number(minor) >= 4);
}

async function canMakeReadOnlyBelow(path: string): Promise<boolean> {
  try {
    return /"rro"/.test((await run(path, ["features"])).stdout);
  } catch {
    return crunCan((await run(path, ["--version"])).stdout);
  }
}

/** Returns Docker's error message if the runtime lacks support. Each binary is probed once. */
function reasonAgainst({ name, path }: OciRuntime): Promise<string | undefined> {
  const known = reasons.get(path);
  if (known) return known;
  const probe = kernelCan(release())
    ? canMakeReadOnlyBelow(path).then(
        (can) => (can ? undefined : `rro is not supported by runtime ${JSON.stringify(name)}`),
        (error: unknown) => `rro is not supported by runtime ${JSON.stringify(name)}: ${messageOf(error)}`,
      )
    : Promise.resolve("rro is not supported: kernel version is older than 5.12");
  reasons.set(path, probe);
  return probe;
}

/** Adds `rro` to the mounts that request it. Throws if a mount requires it and it is unsupported. */
export async function withReadOnlyBelow(spec: ContainerSpec, runtime: OciRuntime): Promise<ContainerSpec> {
  if (!spec.mounts.some(({ readonlyBelow }) => readonlyBelow)) return spec;
  const reason = await reasonAgainst(runtime);
  if (reason !== undefined && spec.mounts.some(({ readonlyBelow }) => readonlyBelow === "always")) {
    throw invalid(reason);
  }
  if (reason !== undefined) return spec;
  const mounts = await Promise.all(
    spec.mounts.map(async (mount) =>
      // A file has no submounts, and crun accepts the option only for directories.
      mount.readonlyBelow && mount.type !== "tmpfs" && (await isDirectory(mount.source))
        ? { ...mount, options: [...mount.options, "rro"] }
        : mount,
    ),
  );
  return { ...spec, mounts };
}

const isDirectory = (path: string): Promise<boolean> =>
  stat(path).then(
    (found) => found.isDirectory(),
    () => false,
  );
