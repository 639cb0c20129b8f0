/** conda-forge's Traefik, unpacked in `.cache/traefik`. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { madeOnce } from "./fixture-cache.ts";

const cache = new URL("../../.cache/traefik", import.meta.url).pathname;

export const whyNoTraefik = (): string | false =>
  !existsSync(cache) && spawnSync("micromamba", ["--version"]).status !== 0 && "micromamba is not installed";

/** The path of the program. The first call needs micromamba and a network. */
export function traefikProgram(): string {
  madeOnce(() => {
    if (existsSync(cache)) return;
    const work = `${cache}.new`;
    rmSync(work, { recursive: true, force: true });
    const channel = ["--override-channels", "-c", "conda-forge"];
    const args = ["create", "--quiet", "--yes", "--prefix", work, ...channel, "traefik=3"];
    const { status, stderr, error } = spawnSync("micromamba", args, { encoding: "utf8" });
    assert.equal(status, 0, error ?? stderr);
    renameSync(work, cache);
  });
  return join(cache, "bin/traefik");
}
