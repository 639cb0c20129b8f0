/**
 * crun lets no container write to its program, which a process that joins one could else be made to do (CVE-2019-5736): at each call
 * it mounts itself read-only, opens that, unmounts it and starts anew from there. An unmount waits for all processors: 3 ms, on a
 * busy machine 20, three times in the life of a container and once in each exec. Where its program is on a read-only mount already,
 * crun goes on as it is.
 */
import { copyFileSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { isSameFile } from "../base/storage/file.ts";
import { bindMount, unmountAll } from "../kernel/mounts/mount.ts";
import type { OciRuntime } from "./oci.ts";

/** Not every release of crun takes the mount alone for an answer: some want to be told that it is meant. */
export const clonedBinaryEnv = { _LIBCONTAINER_CLONED_BINARY: "1" } as const;

/** The same crun, on its mount in `dir`; made again where it is gone or the host has got another crun. */
export function onReadOnlyMount(runtime: OciRuntime, dir: string): OciRuntime {
  if (runtime.name !== "crun") return runtime;
  const path = join(dir, "crun");
  if (isSameFile(path, runtime.path)) return { name: runtime.name, path };
  const copy = `${path}.new`;
  try {
    mkdirSync(dir, { recursive: true, mode: 0o700 });
    // Under the mount, for whoever calls it while there is none. A file in use cannot be written to, nor mounted on once removed.
    copyFileSync(runtime.path, copy);
    unmountAll(path);
    renameSync(copy, path);
    bindMount(runtime.path, path, { readOnly: true });
    return { name: runtime.name, path };
  } catch {
    // It does without.
    rmSync(copy, { force: true });
    return runtime;
  }
}

/** When no container runs on. Should a shim still call it, it finds the copy. */
export function unmountCrun(dir: string): void {
  unmountAll(join(dir, "crun"));
}
