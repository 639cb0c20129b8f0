/** Files of several layers at one place of the host, for as long as a step needs them there. */
import { existsSync, mkdirSync, readdirSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { errnoOf } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { mountWith, unmount, unmountAside } from "../../kernel/mounts/mount.ts";
import { mountOverlay } from "../../runtime/layer-mount.ts";

export interface Mounted extends Disposable {
  readonly path: string;
}

/**
 * What is written goes to `writable.upper`; without it nothing can be. Both are on one file system. One that can be
 * written to is for `await using`.
 */
export function mountLayers(
  run: string,
  layers: readonly string[],
  writable?: { readonly upper: string; readonly work: string },
  path = join(run, "mounts", hexId().slice(0, 16)),
): Mounted & AsyncDisposable {
  mkdirSync(path, { recursive: true, mode: 0o700 });
  const options: string[] = [];
  if (writable !== undefined) {
    for (const dir of [writable.upper, writable.work]) mkdirSync(dir, { recursive: true, mode: 0o755 });
    options.push(`upperdir=${writable.upper}`, `workdir=${writable.work}`);
  }
  // Overlay wants two directories at least where nothing can be written.
  if (writable === undefined && layers.length === 1) mountWith("", layers[0] ?? "", path, ["bind"]);
  else if (writable === undefined && layers.length === 0) mountWith("tmpfs", "tmpfs", path, ["ro", "mode=755"]);
  else mountOverlay(layers.length > 0 ? layers : [path], options, path);
  return {
    path,
    [Symbol.dispose]: () => {
      unmount(path);
      rmdirSync(path);
    },
    [Symbol.asyncDispose]: async () => {
      await unmountAside(path);
      rmdirSync(path);
    },
  };
}

/** Several trees side by side, each in a directory of its own. */
export function mountSeveral(run: string, trees: ReadonlyMap<string, readonly string[]>): Mounted {
  const path = join(run, "mounts", hexId().slice(0, 16));
  const mounted: Mounted[] = [];
  const clear = () => {
    for (const one of mounted.toReversed()) one[Symbol.dispose]();
    rmdirSync(path);
  };
  mkdirSync(path, { recursive: true, mode: 0o700 });
  try {
    for (const [name, layers] of trees) mounted.push(mountLayers(run, layers, undefined, join(path, name)));
  } catch (error) {
    clear();
    throw error;
  }
  return { path, [Symbol.dispose]: clear };
}

/** Lets go of what a daemon that was killed has left mounted: single places, and directories of several. */
export function clearMounts(run: string): void {
  const dir = join(run, "mounts");
  for (const name of existsSync(dir) ? readdirSync(dir) : []) {
    const path = join(dir, name);
    if (!wasMounted(path)) {
      for (const below of readdirSync(path)) {
        wasMounted(join(path, below));
        rmdirSync(join(path, below));
      }
    }
    rmdirSync(path);
  }
}

function wasMounted(path: string): boolean {
  try {
    unmount(path);
    return true;
  } catch (error) {
    if (errnoOf(error) !== "EINVAL") throw error;
    return false;
  }
}
