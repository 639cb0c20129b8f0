/**
 * Builds Skein's packages for tests when they are out of date, repacks the .deb as other versions, and runs the manual's commands.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Architecture } from "../../packaging/debian-archive.ts";
import { fileNames, type formats } from "../../packaging/formats.ts";
import { flags } from "./flags.ts";
import type { Machine, Outcome } from "./machine.ts";
import { madeOnce } from "./fixture-cache.ts";

export const root = new URL("../..", import.meta.url).pathname;
const pages = [
  "docs/install.md",
  "docs/daemon.md",
  "docs/upgrade.md",
  "docs/reference/installation.md",
  "docs/reference/recovery.md",
];
export const manual = pages.map((page) => readFileSync(join(root, page), "utf8")).join("\n");
export const { version } = JSON.parse(readFileSync(join(root, "package.json"), "utf8")) as { version: string };
const repacks = mkdtempSync(join(tmpdir(), "skein-repacked-"));
process.once("exit", () => rmSync(repacks, { recursive: true, force: true }));

function run(command: string, ...args: string[]): void {
  const { status, stderr, error } = spawnSync(command, args, { cwd: root, encoding: "utf8" });
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: ${error ?? stderr}`);
}

const parts = [
  "bin/docker-unit-hooks",
  "bin/docker-units",
  "bin/node",
  "bin/skein",
  "bin/skeind",
  "dist",
  "etc",
  "packaging",
];

type Format = keyof typeof formats | "npm";

/** Returns the current version's package, which is built if it is out of date. */
export function builtPackage(format: Format, architecture: Architecture = "amd64"): string {
  const file = join(root, "packages", format === "npm" ? `skein-${version}.tgz` : fileNames(architecture)[format]);
  return madeOnce(() => {
    run("bin/build");
    const newer = spawnSync("find", [...parts, "-type", "f", "-newer", file], { cwd: root, encoding: "utf8" });
    if (!existsSync(file) || newer.stdout !== "")
      run("bin/node", "packaging/build.ts", "--format", format, "--arch", architecture);
    return file;
  });
}

/**
 * Returns the .deb of an existing version. `--with package=PATH` names a prebuilt one of the current version, for machines
 * that cannot build it.
 */
export const packageOf = (wanted: string): string =>
  wanted === version ? (flags.with.package ?? builtPackage("deb")) : join(repacks, `${wanted}.deb`);

export const npmPackage = (): string => builtPackage("npm");

/** Asserts that the manual contains a command, and returns it with its placeholders substituted. */
export function documented(command: string, values: Readonly<Record<string, string>> = {}): string {
  assert.ok(manual.includes(command), `none of ${pages.join(", ")} has ${command}`);
  return Object.entries(values).reduce((text, [name, value]) => text.replaceAll(name, value), command);
}

/** Installs the package on a machine with the manual's command. */
export function install(machine: Machine, of = version): Promise<Outcome> {
  machine.copy(packageOf(of), `root/skein_${of}_amd64.deb`);
  return machine.attempt(`${documented("apt-get install ./skein_VERSION_amd64.deb", { VERSION: of })} -y`, {
    env: { DEBIAN_FRONTEND: "noninteractive" },
  });
}

/**
 * Repacks the package as another version. `change` receives the unpacked tree and returns a file's path and new
 * content.
 */
export function repacked(as: string, change?: (files: string) => readonly [path: string, text: string]): void {
  const tree = mkdtempSync(join(repacks, "tree-"));
  run("dpkg-deb", "--raw-extract", packageOf(version), tree);
  const files = join(tree, "usr/lib/skein/files");
  for (const [path, from, to] of [
    [join(tree, "DEBIAN/control"), `Version: ${version}`, `Version: ${as}`],
    [join(files, "package.json"), `"version": "${version}"`, `"version": "${as}"`],
  ] as const) {
    writeFileSync(path, readFileSync(path, "utf8").replace(from, to));
  }
  if (change) writeFileSync(...change(files));
  run("dpkg-deb", "--build", "--root-owner-group", "-Znone", tree, join(repacks, `${as}.deb`));
  rmSync(tree, { recursive: true, force: true });
  if (statSync(join(repacks, `${as}.deb`)).size === 0) throw new Error("an empty package");
}
