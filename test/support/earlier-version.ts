/** An earlier commit of this repository, built in `.cache`. */
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { madeOnce } from "./fixture-cache.ts";

const root = join(import.meta.dirname, "../..");

export const RELEASE_0_7 = "c44ff807";

/** Returns the path of its `skeind`. */
export const earlierDaemon = (commit: string): string => join(earlierCheckout(commit), "bin/skeind");

/** The first call needs a network and the repository's history. */
export function earlierCheckout(commit: string): string {
  const dir = join(root, ".cache", `skein-${commit}`);
  if (!existsSync(dir)) madeOnce(() => existsSync(dir) || build(commit, dir));
  return dir;
}

/** Returns the path of its .deb, with the Node.js and the programs that it bundled. */
export function earlierPackage(commit: string, version: string): string {
  const cwd = earlierCheckout(commit);
  const file = join(cwd, `packages/skein_${version}_amd64.deb`);
  if (!existsSync(file))
    execFileSync("bin/node", ["packaging/build.ts", "--format", "deb", "--arch", "amd64"], { cwd });
  return file;
}

function build(commit: string, dir: string): void {
  const work = `${dir}.new`;
  rmSync(work, { recursive: true, force: true });
  mkdirSync(work);
  const script = 'git -C "$0" archive "$1" | tar -x; npm ci --no-audit --no-fund --ignore-scripts; bin/build';
  execFileSync("bash", ["-eo", "pipefail", "-c", script, root, commit], { cwd: work, stdio: "pipe" });
  renameSync(work, dir);
}
