/** `npm run lock`: locks Debian's current packages, from its signed indexes. The lock is written only if all checks pass. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Command } from "commander";
import { messageOf } from "../src/base/errors.ts";
import { writeFileAtomic } from "../src/base/storage/file.ts";
import { type Component, components, hostLibraries, isInRange } from "./components.ts";
import {
  type Architecture,
  type Archive,
  architectures,
  DebianSuite,
  parseStanzas,
  type Stanza,
  sourceOf,
} from "./debian-archive.ts";
import { archiveOf, Downloads } from "./downloads.ts";
import { type LockedFile, lockPath, type ProgramLock, readLock } from "./lock.ts";
import { copyrightIn, releasePrograms } from "./release-programs.ts";

/** The snapshot archive imports an index some hours after its date, and answers with its last import before the requested time. */
const IMPORT_DELAY_MS = 12 * 3_600_000;

/** Throws if a package needs a newer library than the oldest supported host has. Debian derives these versions from the symbols. */
export function checkHostLibraries({ Package, Depends = "" }: Stanza, ignored: readonly string[] = []): void {
  for (const [, name = "", needed = ""] of Depends.matchAll(/(\S+) \(>?= (?:\d+:)?([^)]+)\)/g)) {
    const oldest = hostLibraries[name]?.version;
    if (oldest && !ignored.includes(name) && !isInRange(oldest, [needed]))
      throw new Error(`${Package} needs ${name} ${needed}, but a host may have only ${oldest}`);
  }
}

/** Whether a debian/copyright names the GPL or LGPL for more than Debian's packaging. */
export function needsSource(copyright: string): boolean {
  const parts = parseStanzas(copyright).filter(({ Files }) => Files !== undefined && !Files.startsWith("debian/"));
  return parts.length === 0 ? /GPL/.test(copyright) : parts.some(({ License = "" }) => /^.*GPL/.test(License));
}

/** The source packages of the code that was compiled into a package, each with its version. */
export function linkedInto(stanza: Stanza): string[] {
  const relations = `${stanza["Built-Using"] ?? ""} ${stanza["Static-Built-Using"] ?? ""}`;
  return [...relations.matchAll(/(\S+) \(= ([^)]+)\)/g)].map(([, name, version]) => `${name} ${version}`);
}

const isNewer = (a: Stanza, b: Stanza): boolean =>
  spawnSync("dpkg", ["--compare-versions", a.Version ?? "", "gt", b.Version ?? ""]).status === 0;

/** The binary packages of a suite for one architecture, or its source packages. */
class PackageIndex {
  readonly #byName: Map<string | undefined, Stanza[]>;
  readonly #published: Record<Archive, number>;

  constructor(name: string, part: Architecture | "source") {
    using suite = part === "source" ? new DebianSuite(name, undefined, "deb-src") : new DebianSuite(name, part);
    this.#byName = Map.groupBy(suite.stanzas(), ({ Package }) => Package);
    this.#published = { debian: suite.publishedAt("debian"), "debian-security": suite.publishedAt("debian-security") };
  }

  /** That version if the index has it, else the newest. */
  find(name: string, version?: string): Stanza | undefined {
    const all = this.#byName.get(name);
    return all?.find(({ Version }) => Version === version) ?? all?.reduce((a, b) => (isNewer(b, a) ? b : a));
  }

  snapshotOf(path: string): string {
    return new Date(this.#published[archiveOf(path)] + IMPORT_DELAY_MS).toISOString().replace(/[-:]|\.\d+/g, "");
  }
}

class Resolver {
  readonly lock: ProgramLock = { packages: { amd64: {}, arm64: {} }, sources: {}, linked: {} };
  readonly #indexes = new Map<string, PackageIndex>();
  /** The statically linked source packages that were added, with their versions. */
  readonly #linked = new Set<string>();
  readonly #downloads = new Downloads();
  /** By checksum. Unchanged files keep theirs, so that a renewal's diff shows only what changed. */
  readonly #snapshots: ReadonlyMap<string, string>;

  constructor(previous: ProgramLock | undefined) {
    const { packages, sources, linked } = previous ?? this.lock;
    const files = [...Object.values(packages), sources, linked].flatMap((part) => Object.values(part).flat());
    this.#snapshots = new Map(files.map(({ sha256, snapshot }) => [sha256, snapshot]));
  }

  add(name: string, component: Component, architecture: Architecture): void {
    const { suites, range, libraries = {}, librarySuites = {}, unusedImports = {}, linked = [] } = component;
    const own = suites.find((each) => isInRange(this.#open(each, architecture).find(name)?.Version ?? "", range));
    if (!own) throw new Error(`Debian (${suites.join(", ")}) has no ${name} in the range ${range.join(" to ")}`);
    for (const each of [name, ...Object.keys(libraries)]) {
      const suite = librarySuites[each] ?? own;
      const index = this.#open(suite, architecture);
      const stanza = index.find(each);
      if (!stanza) throw new Error(`Debian ${suite} has no ${each} for ${architecture}`);
      checkHostLibraries(stanza, Object.keys(unusedImports));
      const { Version: version = "", Filename = "", SHA256 = "" } = stanza;
      const source = sourceOf(stanza);
      this.lock.packages[architecture][each] = { version, source, ...this.#file(index, Filename, SHA256) };
      const found = this.#source(suite, source);
      if (found.source !== source) throw new Error(`Debian ${suite} has no source package ${source}`);
      this.lock.sources[source] = found.files;
      this.#addLinked(
        suite,
        index,
        [...linkedInto(stanza), ...linked].filter((code) => !this.#linked.has(code)),
      );
    }
  }

  #addLinked(suite: string, index: PackageIndex, sources: readonly string[]): void {
    const added = sources.map((wanted) => {
      this.#linked.add(wanted);
      const { name, source, files, binaries } = this.#source(suite, wanted);
      // Not every mirror has sources, so the smallest binary package is preferred.
      const [binary] = binaries
        .map((each) => index.find(each))
        .filter((stanza) => stanza !== undefined)
        .sort((a, b) => Number(a.Size) - Number(b.Size));
      const notice =
        this.lock.linked[name] ??
        (binary
          ? this.#file(index, binary.Filename ?? "", binary.SHA256 ?? "")
          : files.find(({ path }) => path.includes(".debian.tar.")));
      if (!notice) throw new Error(`failed to find the copyright file of ${source}`);
      this.lock.linked[name] = notice;
      return { source, files, notice };
    });
    this.#downloads.fetchAll(added.map(({ notice }) => notice));
    for (const { source, files, notice } of added) {
      if (needsSource(copyrightIn(this.#downloads.fetch(notice)))) this.lock.sources[source] = files;
    }
  }

  /** The wanted version of a source package, or the newest if Debian has dropped that one. */
  #source(suite: string, wanted: string) {
    const index = this.#open(suite, "source");
    const [name = "", version] = wanted.split(" ");
    const found = index.find(name, version);
    if (!found) throw new Error(`Debian ${suite} has no source package ${name}`);
    const files = (found["Checksums-Sha256"] ?? "").split("\n").map((line) => {
      const [sha256 = "", , file] = line.trim().split(/\s+/);
      return this.#file(index, `${found.Directory}/${file}`, sha256);
    });
    return { name, source: `${name} ${found.Version}`, files, binaries: found.Binary?.split(/,\s*/) ?? [] };
  }

  #file(index: PackageIndex, path: string, sha256: string): LockedFile {
    return { path, sha256, snapshot: this.#snapshots.get(sha256) ?? index.snapshotOf(path) };
  }

  #open(suite: string, part: Architecture | "source"): PackageIndex {
    const index = this.#indexes.get(`${suite} ${part}`) ?? new PackageIndex(suite, part);
    this.#indexes.set(`${suite} ${part}`, index);
    return index;
  }
}

const sorted = <T>(record: Record<string, T>): Record<string, T> =>
  Object.fromEntries(Object.entries(record).sort(([a], [b]) => (a < b ? -1 : 1)));

export function renewLock(): void {
  const previous = existsSync(lockPath) ? readLock() : undefined;
  const resolver = new Resolver(previous);
  const { lock } = resolver;
  for (const architecture of architectures) {
    console.error(`lock: checking Debian's packages for ${architecture}`);
    for (const [name, component] of Object.entries(components)) resolver.add(name, component, architecture);
    using trial = mkdtempDisposableSync(join(tmpdir(), "skein-lock-"));
    releasePrograms(trial.path, lock, architecture);
    for (const [name, { version }] of Object.entries(lock.packages[architecture])) {
      const before = previous?.packages[architecture][name]?.version ?? "none";
      if (before !== version) console.error(`lock: ${name}: ${before} -> ${version}`);
    }
  }
  const text = JSON.stringify({ ...lock, sources: sorted(lock.sources), linked: sorted(lock.linked) }, null, 2);
  writeFileAtomic(lockPath, `${text}\n`, 0o644);
}

if (import.meta.main) {
  new Command("npm run lock").description("renews packaging/programs.lock.json").parse();
  try {
    renewLock();
  } catch (error) {
    console.error(`lock: ${messageOf(error).trim()}; the lock is unchanged`);
    process.exitCode = 1;
  }
}
