/**
 * Arranges the files of unpacked packages as a directory of programs:
 *
 *   NAME               a program, or a script that runs libexec/NAME with the libraries in lib/NAME
 *   lib/nftables       libnftables and its libraries
 *   cli-plugins        Compose and buildx
 *   versions.json      the exact packages
 */
import { existsSync, globSync, mkdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { messageOf } from "../src/base/errors.ts";
import { writeFileAtomic } from "../src/base/storage/file.ts";
import { removeTree } from "../src/base/storage/remove-tree.ts";
import { type Component, hostLibraries } from "./components.ts";
import { outputOf } from "./debian-archive.ts";
import { isElf, neededLibraries, withoutC23Symbols, withWeakImports } from "./glibc.ts";

/** Contents by path. Each file comes after those that it needs. */
export type ProgramFiles = Map<string, Buffer>;
export type PackageVersions = Record<string, { readonly version: string; readonly source: string }>;

const places = ["usr/bin", "usr/sbin", "usr/libexec/docker/cli-plugins", "usr/lib/*-linux-gnu", "lib/*-linux-gnu"];

/** Replaces `tree` with the files of the packages. */
export function unpackInto(tree: string, debs: readonly string[]): void {
  removeTree(tree);
  mkdirSync(tree, { recursive: true });
  for (const deb of debs) outputOf("dpkg-deb", ["--extract", deb, tree]);
}

/** The content of a program or library in a tree of packages. */
export function elfIn(tree: string, name: string): Buffer | undefined {
  return places
    .flatMap((place) => globSync(`${place}/${name}`, { cwd: tree }))
    .map((path) => join(tree, path))
    .filter(existsSync)
    .map((path) => readFileSync(path))
    .find(isElf);
}

/** An rpath of $ORIGIN would not do: crun executes a copy of itself that has no directory. */
const launcher = (name: string): string =>
  `#!/bin/sh\nLD_LIBRARY_PATH="\${0%/*}/lib/${name}" exec "\${0%/*}/libexec/${name}" "$@"\n`;

const isHostLibrary = (name: string): boolean => Object.values(hostLibraries).some(({ soname }) => soname === name);

/** A component's files, with all libraries that a host may lack. Throws if `read` does not find one. */
export function layOut({ files, into }: Component, read: (name: string) => Buffer | undefined): ProgramFiles {
  const result: ProgramFiles = new Map();
  for (const name of files) {
    const program = read(name);
    if (!program) throw new Error(`no package has the program ${name}`);
    const libraries = new Set(neededLibraries(program).filter((soname) => !isHostLibrary(soname)));
    for (const soname of libraries) {
      const library = read(soname);
      if (!library) throw new Error(`${name} needs ${soname}, which is neither bundled nor on every host`);
      result.set(join(into ?? `lib/${name}`, soname), library);
      for (const next of neededLibraries(library)) if (!isHostLibrary(next)) libraries.add(next);
    }
    if (libraries.size === 0 || into !== undefined) result.set(join(into ?? "", name), program);
    else result.set(`libexec/${name}`, program).set(name, Buffer.from(launcher(name)));
  }
  return result;
}

/** Lays out locked packages so that they run on the oldest supported glibc. `patched` names the files that this changed. */
export function portableFiles(component: Component, tree: string): { files: ProgramFiles; patched: string[] } {
  const patched: string[] = [];
  const unused = Object.values(component.unusedImports ?? {}).flat();
  const files = layOut(component, (name) => {
    const original = elfIn(tree, name);
    if (!original) return undefined;
    try {
      const portable = withWeakImports(withoutC23Symbols(original), unused);
      if (!portable.equals(original)) patched.push(name);
      return portable;
    } catch (error) {
      throw new Error(`failed to bundle ${name}: ${messageOf(error)}`);
    }
  });
  return { files, patched };
}

/** Replaces only the files that differ, one by one: running containers' shims call their programs by path. */
export function writePrograms(dir: string, files: ProgramFiles): void {
  for (const [name, content] of files) {
    const path = join(dir, name);
    if (existsSync(path) && readFileSync(path).equals(content)) continue;
    mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
    writeFileAtomic(path, content, 0o755);
  }
}

export function writeVersions(dir: string, packages: PackageVersions): void {
  const versions = Object.entries(packages).map(([name, { version, source }]) => [name, { version, source }]);
  writeFileAtomic(join(dir, "versions.json"), `${JSON.stringify(Object.fromEntries(versions), null, 2)}\n`, 0o644);
}
