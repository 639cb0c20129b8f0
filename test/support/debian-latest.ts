/** Packages of another Debian release, by default unstable, unpacked in `.cache` and never installed. */
import { existsSync, renameSync, rmSync } from "node:fs";
import { DebianSuite } from "../../packaging/debian-archive.ts";
import { madeOnce } from "./fixture-cache.ts";

/** Returns the directory `.cache/NAME` with the files of the packages. The first call needs a network. */
export function debianLatest(name: string, packages: readonly string[], release = "sid"): string {
  const cache = new URL(`../../.cache/${name}`, import.meta.url).pathname;
  if (!existsSync(cache)) madeOnce(() => unpack(cache, packages, release));
  return cache;
}

function unpack(cache: string, packages: readonly string[], release: string): void {
  if (existsSync(cache)) return;
  const work = `${cache}.new`;
  rmSync(work, { recursive: true, force: true });
  using suite = new DebianSuite(release);
  suite.unpack(packages, work);
  renameSync(work, cache);
}
