/**
 * Keeps the locked programs in `.cache/release/programs`, for a checkout and its tests. `bin/setup` runs this file. If a package
 * cannot be fetched, the cached program stays, and only a missing one is taken from this machine's own release. The next run tries again.
 */
import { hash } from "node:crypto";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { messageOf } from "../src/base/errors.ts";
import { readFileIfAny, writeFileAtomic } from "../src/base/storage/file.ts";
import { removeTree } from "../src/base/storage/remove-tree.ts";
import { type Component, type Components, components, isInRange } from "./components.ts";
import { ownArchitecture } from "./debian-archive.ts";
import { DownloadError, Downloads, releaseCache } from "./downloads.ts";
import { type PackageVersions, portableFiles, unpackInto, writePrograms, writeVersions } from "./layout.ts";
import { type ProgramLock, packagesOf, readLock } from "./lock.ts";
import { type Substitute, Substitutes } from "./substitutes.ts";

class ProgramCache implements Disposable {
  readonly #dir: string;
  readonly #work: string;
  readonly #lock: ProgramLock;
  readonly #downloads: Downloads;
  readonly #substitutes: Substitutes;

  constructor(cache: string, lock: ProgramLock) {
    this.#dir = join(cache, "programs");
    this.#work = join(cache, "programs.new");
    this.#lock = lock;
    this.#downloads = new Downloads(cache);
    this.#substitutes = new Substitutes(this.#work);
  }

  get versions(): PackageVersions {
    return JSON.parse(readFileIfAny(join(this.#dir, "versions.json")) ?? "{}");
  }

  has({ files, into = "" }: Component): boolean {
    return files.every((file) => existsSync(join(this.#dir, into, file)));
  }

  isCurrent(name: string, component: Component): boolean {
    return this.has(component) && readFileIfAny(this.#stampPath(name)) === this.#stamp(name, component);
  }

  /** Returns the reason if the component is not the locked one afterwards. */
  update(name: string, component: Component): string | undefined {
    const [, tooNew] = component.range;
    if (
      component.upgradesData &&
      tooNew &&
      this.has(component) &&
      isInRange(this.versions[name]?.version ?? "", [tooNew])
    ) {
      return `the locked ${name} could not open the data of the cached one`;
    }
    const versions = packagesOf(this.#lock, ownArchitecture, name, component);
    const tree = join(this.#work, "tree");
    try {
      unpackInto(tree, this.#downloads.fetchAll(Object.values(versions)));
    } catch (error) {
      if (!(error instanceof DownloadError)) throw error;
      if (!this.has(component)) this.#substitute(name, component, error.message);
      return error.message;
    }
    this.#store(name, { files: portableFiles(component, tree).files, versions });
    writeFileAtomic(this.#stampPath(name), this.#stamp(name, component), 0o644);
    return undefined;
  }

  #substitute(name: string, component: Component, reason: string): void {
    try {
      this.#store(name, this.#substitutes.of(name, component));
    } catch (error) {
      if (!component.isOptional)
        throw new Error(`${reason}, and this machine's release has no substitute: ${messageOf(error)}`);
    }
  }

  #store(name: string, { files, versions }: Substitute): void {
    removeTree(this.#stampPath(name));
    writePrograms(this.#dir, files);
    writeVersions(this.#dir, { ...this.versions, ...versions });
  }

  #stampPath(name: string): string {
    return join(`${this.#dir}.stamps`, name);
  }

  /** Includes the cached versions, because another commit may have replaced the files without knowing of the stamp. */
  #stamp(name: string, component: Component): string {
    const packages = Object.entries(packagesOf(this.#lock, ownArchitecture, name, component));
    return hash(
      "sha256",
      JSON.stringify([component, packages.map(([each, { sha256 }]) => [sha256, this.versions[each]])]),
    );
  }

  [Symbol.dispose](): void {
    removeTree(this.#work);
  }
}

export function setUpPrograms(dir: string, lock: ProgramLock, wanted: Components, say: (text: string) => void): void {
  using cache = new ProgramCache(dir, lock);
  const outdated = Object.entries(wanted).filter(([name, component]) => !cache.isCurrent(name, component));
  if (outdated.length > 0) say("fetching the release's programs into .cache/release/programs");
  const others = outdated.flatMap(([name, component]) => {
    const reason = cache.update(name, component);
    const used = cache.has(component) ? `${name} ${cache.versions[name]?.version ?? "as cached"}` : `no ${name}`;
    return reason === undefined ? [] : { reason, used };
  });
  if (others[0]) say(`warning: ${others[0].reason}; continuing with ${others.map(({ used }) => used).join(", ")}`);
}

if (import.meta.main) {
  const say = (text: string) => console.error(`setup: ${text}`);
  try {
    setUpPrograms(releaseCache, readLock(), components, say);
  } catch (error) {
    say(messageOf(error).trim());
    process.exitCode = 1;
  }
}
