/** Programs from conda-forge, unpacked in `.cache`, for those that Debian lacks or has too old. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, renameSync, rmSync } from "node:fs";
import { madeOnce } from "./fixture-cache.ts";

const cacheOf = (name: string) => new URL(`../../.cache/${name}`, import.meta.url).pathname;

export const whyNoConda = (name: string): string | false =>
  !existsSync(cacheOf(name)) && spawnSync("micromamba", ["--version"]).status !== 0 && "micromamba is not installed";

/** The directory with the packages' files. The first call needs micromamba and a network. */
export function condaPrefix(name: string, ...packages: string[]): string {
  const cache = cacheOf(name);
  madeOnce(() => {
    if (existsSync(cache)) return;
    const work = `${cache}.new`;
    rmSync(work, { recursive: true, force: true });
    const channel = ["--override-channels", "-c", "conda-forge"];
    const args = ["create", "--quiet", "--yes", "--prefix", work, ...channel, ...packages];
    const { status, stderr, error } = spawnSync("micromamba", args, { encoding: "utf8" });
    assert.equal(status, 0, error ?? stderr);
    renameSync(work, cache);
  });
  return cache;
}
