/**
 * The programs of the release, taken from Debian. `bin/setup` runs this file, so that a checkout and its tests use them too.
 *
 *   NAME               a program, or a script that runs libexec/NAME with the libraries in lib/NAME
 *   lib/nftables       libnftables and its libraries
 *   cli-plugins        Compose and buildx
 *   versions.json      the exact packages
 *   notices.json       their copyright files
 */
import { createHash } from "node:crypto";
import { existsSync, globSync, mkdirSync, readFileSync, renameSync, statSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { messageOf } from "../src/base/errors.ts";
import { compareVersions } from "../src/base/process/programs.ts";
import { readFileIfAny } from "../src/base/storage/file.ts";
import { removeTree } from "../src/base/storage/remove-tree.ts";
import { type Architecture, type DebianPackage, DebianSuite, ownArchitecture } from "./debian-archive.ts";
import { isElf, withoutC23Symbols } from "./glibc.ts";
import type { Notice } from "./notices.ts";

interface Component {
  /** The first suite whose version is in range is used. */
  readonly suites: readonly string[];
  /** A range, because Debian's archive drops superseded files: the oldest version, and the first that is too new. */
  readonly range: readonly [from: string, below?: string];
  /** Names of files in the package. */
  readonly files: readonly string[];
  readonly into?: string;
  /** Packages and sonames of the libraries that a minimal host lacks. */
  readonly libraries?: Readonly<Record<string, string>>;
}

/** Go programs of any suite run on glibc 2.34. Those in C do only if Debian 12 built them. */
const newest = ["sid", "trixie"];
const debian12 = ["bookworm"];

/** By package. libseccomp, libcap and libsystemd are the host's: systemd needs them too. */
export const components: Readonly<Record<string, Component>> = {
  containerd: { suites: newest, range: ["2.1", "3"], files: ["containerd", "containerd-shim-runc-v2", "ctr"] },
  runc: { suites: newest, range: ["1.3.3", "2"], files: ["runc"] },
  crun: { suites: debian12, range: ["1.8", "2"], files: ["crun"], libraries: { libyajl2: "libyajl.so.2" } },
  // Data of 3.4 exists, and etcd cannot skip a minor version: a release with 3.6 must carry 3.5 too.
  "etcd-server": { suites: newest, range: ["3.5.16", "3.6"], files: ["etcd"] },
  tini: { suites: debian12, range: ["0.19"], files: ["tini-static"] },
  libnftables1: {
    suites: debian12,
    range: ["1.0.6", "1.0.9"],
    files: ["libnftables.so.1"],
    into: "lib/nftables",
    libraries: {
      libgmp10: "libgmp.so.10",
      libjansson4: "libjansson.so.4",
      libmnl0: "libmnl.so.0",
      libnftnl11: "libnftnl.so.11",
      libxtables12: "libxtables.so.12",
    },
  },
  rsync: {
    suites: debian12,
    range: ["3.2.7", "4"],
    files: ["rsync"],
    libraries: {
      libacl1: "libacl.so.1",
      "liblz4-1": "liblz4.so.1",
      libpopt0: "libpopt.so.0",
      libssl3: "libcrypto.so.3",
      libxxhash0: "libxxhash.so.0",
      libzstd1: "libzstd.so.1",
      zlib1g: "libz.so.1",
    },
  },
  "docker-cli": { suites: newest, range: ["28.5"], files: ["docker"] },
  "docker-compose": { suites: newest, range: ["2.40"], files: ["docker-compose"], into: "cli-plugins" },
  "docker-buildx": { suites: newest, range: ["0.29"], files: ["docker-buildx"], into: "cli-plugins" },
};

const cache = join(import.meta.dirname, "../.cache/release");
const places = ["usr/bin", "usr/sbin", "usr/libexec/docker/cli-plugins", "usr/lib/*-linux-gnu", "lib/*-linux-gnu"];

export function isInRange(debianVersion: string, [from, below]: Component["range"]): boolean {
  const version = debianVersion.replace(/^\d+:/, "");
  return compareVersions(version, from) >= 0 && (below === undefined || compareVersions(version, below) < 0);
}

function write(path: string, content: string | Buffer, mode = 0o644): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
  writeFileSync(path, content, { mode });
}

function copyOut(tree: string, name: string, to: string): void {
  const [found] = places.flatMap((place) => globSync(`${place}/${name}`, { cwd: tree }));
  if (!found) throw new Error(`no package has the file ${name}`);
  const file = readFileSync(join(tree, found));
  if (!isElf(file)) throw new Error(`${found} is not an ELF file`);
  try {
    write(join(to, name), withoutC23Symbols(file), 0o755);
  } catch (error) {
    throw new Error(`failed to bundle ${name}: ${messageOf(error)}`);
  }
}

/** An rpath of $ORIGIN would not do: crun executes a copy of itself that has no directory. */
const launcher = (name: string): string =>
  `#!/bin/sh\nLD_LIBRARY_PATH="\${0%/*}/lib/${name}" exec "\${0%/*}/libexec/${name}" "$@"\n`;

function place({ files, into, libraries }: Component, tree: string, to: string): void {
  const launched = libraries && into === undefined ? files[0] : undefined;
  for (const file of files) copyOut(tree, file, join(to, launched ? "libexec" : (into ?? "")));
  for (const soname of Object.values(libraries ?? {})) copyOut(tree, soname, join(to, into ?? `lib/${launched}`));
  if (launched) write(join(to, launched), launcher(launched), 0o755);
}

/** Debian's copyright files refer to the common licenses by a path that other distributions lack. */
function noticesOf(packages: readonly DebianPackage[], tree: string): Notice[] {
  const own = packages.map(({ name, version, source }) => ({
    title: `Debian's package ${name} ${version}\nSource: https://snapshot.debian.org/package/${source.replace(" ", "/")}/`,
    text: readFileSync(join(tree, "usr/share/doc", name, "copyright"), "utf8"),
  }));
  const common = own.flatMap(({ text }) => text.match(/\/usr\/share\/common-licenses\/[\w.-]*\w/g) ?? []);
  return [...own, ...common.filter(existsSync).map((path) => ({ title: path, text: readFileSync(path, "utf8") }))];
}

export const noticesIn = (programs: string): Notice[] =>
  JSON.parse(readFileSync(join(programs, "notices.json"), "utf8"));

function assemble(architecture: Architecture, to: string, tree: string): void {
  using stack = new DisposableStack();
  const opened = new Map<string, DebianSuite>();
  const open = (name: string) => {
    const suite = opened.get(name) ?? stack.use(new DebianSuite(name, architecture));
    opened.set(name, suite);
    return suite;
  };
  const packages = Object.entries(components).flatMap(([name, component]) => {
    const { suites, range, libraries = {} } = component;
    const suite = suites.find((each) => isInRange(open(each).versionOf(name) ?? "", range));
    if (!suite) throw new Error(`Debian (${suites.join(", ")}) has no ${name} in the range ${range.join(" to ")}`);
    const unpacked = open(suite).unpack([name, ...Object.keys(libraries)], tree);
    place(component, tree, to);
    return unpacked;
  });
  write(join(to, "notices.json"), JSON.stringify(noticesOf(packages, tree)));
  const versions = Object.fromEntries(packages.map(({ name, version, source }) => [name, { version, source }]));
  write(join(to, "versions.json"), `${JSON.stringify(versions, null, 2)}\n`);
}

/** Returns the directory with the programs. They are downloaded unless the cache has them and `refresh` is false. */
export function releasePrograms(architecture: Architecture = ownArchitecture, refresh = false): string {
  const dir = join(cache, architecture === ownArchitecture ? "programs" : `programs-${architecture}`);
  const stamp = `${dir}.recipe`;
  const recipe = createHash("sha256").update(JSON.stringify(components)).digest("hex");
  if (!refresh && readFileIfAny(stamp) === recipe && existsSync(dir)) return dir;
  console.error(`setup: fetching the release's programs for ${architecture} into .cache/release/${basename(dir)}`);
  const work = `${dir}.new`;
  removeTree(work);
  const fresh = join(work, "programs");
  assemble(architecture, fresh, join(work, "tree"));
  // File by file, because running containers' shims call their runtime by its path.
  for (const file of globSync("**", { cwd: fresh }).filter((each) => statSync(join(fresh, each)).isFile())) {
    mkdirSync(dirname(join(dir, file)), { recursive: true });
    renameSync(join(fresh, file), join(dir, file));
  }
  removeTree(work);
  writeFileSync(stamp, recipe);
  return dir;
}

if (import.meta.main) releasePrograms();
