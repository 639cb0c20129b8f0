/** Packages of another Debian release, by default unstable, unpacked in `.cache` and never installed. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { madeOnce } from "./fixture-cache.ts";

const archive = "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian";

/** Returns the directory `.cache/NAME` with the files of the packages. The first call needs a network. */
export function debianLatest(name: string, packages: readonly string[], release = "sid"): string {
  const cache = new URL(`../../.cache/${name}`, import.meta.url).pathname;
  if (!existsSync(cache)) madeOnce(() => unpack(cache, packages, release));
  return cache;
}

function must(command: string, ...args: string[]): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { encoding: "utf8" });
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: ${error ?? stderr}`);
  return stdout;
}

function unpack(cache: string, packages: readonly string[], release: string): void {
  if (existsSync(cache)) return;
  const work = `${cache}.new`;
  rmSync(work, { recursive: true, force: true });
  // Use separate apt lists and state, independent of this machine's packages.
  const apt = join(work, "apt");
  mkdirSync(join(apt, "lists/partial"), { recursive: true });
  mkdirSync(join(apt, "cache/archives/partial"), { recursive: true });
  writeFileSync(join(apt, "sources.list"), `${archive} ${release} main\n`);
  writeFileSync(join(apt, "status"), "");
  const places = {
    "Dir::Etc::SourceList": join(apt, "sources.list"),
    "Dir::Etc::SourceParts": "/dev/null",
    "Dir::State::Lists": join(apt, "lists"),
    "Dir::State::Status": join(apt, "status"),
    "Dir::Cache": join(apt, "cache"),
    "APT::Sandbox::User": "root",
  };
  const get = ["apt-get", "-qq", ...Object.entries(places).flatMap(([name, value]) => ["-o", `${name}=${value}`])];
  must("env", "-C", apt, ...get, "update");
  must("env", "-C", apt, ...get, "download", ...packages);
  for (const deb of readdirSync(apt).filter((name) => name.endsWith(".deb"))) {
    must("dpkg-deb", "-x", join(apt, deb), work);
  }
  rmSync(apt, { recursive: true });
  renameSync(work, cache);
}
