/**
 * Chooses between a bundled program and a newer version that is installed on the host. The host's version runs as a
 * private copy, because shims call their programs by path for as long as their containers run, and the host's package
 * may be removed meanwhile. For the same reason the copy's path stays valid: once the bundled version has caught up,
 * the copy is replaced by a script that runs the bundled program.
 */
import { chmodSync, copyFileSync, existsSync, mkdirSync, renameSync, statSync, utimesSync } from "node:fs";
import { dirname, join } from "node:path";
import { messageOf } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import {
  bundledProgram,
  compareVersions,
  fileIdentity,
  findProgram,
  programVersion,
} from "../base/process/programs.ts";
import { readText, syncTree, writeFileAtomic } from "../base/storage/file.ts";
import { removeTree } from "../base/storage/remove-tree.ts";
import { type Clock, systemClock } from "../base/time/clock.ts";
import { singleQuoted } from "../base/quoting.ts";

/** This file changes when a library is installed or removed, which can decide whether a program still runs. */
const LIBRARY_CACHE = "/etc/ld.so.cache";
const RETRY_MS = 300_000;

function isCopyOf(copy: string, original: string): boolean {
  const a = statSync(copy, { throwIfNoEntry: false });
  const b = statSync(original);
  return a?.size === b.size && Math.abs(a.mtimeMs - b.mtimeMs) < 1;
}

export class PrivateCopy {
  readonly #name: string;
  /** The files to copy. The program comes last, so that it is never in place without its helpers. */
  readonly #files: readonly string[];
  readonly #dir: string;
  readonly #log: Logger;
  readonly #clock: Clock;
  readonly #minVersion: string;
  #choice: { readonly path: string; readonly inputs: string; readonly until: number } | undefined;

  /** The copy is kept in `dir`/`name`, with the `helpers` that belong to its version. A version before `minVersion` is never used. */
  constructor(
    dir: string,
    [name, ...helpers]: readonly [string, ...string[]],
    log: Logger,
    clock: Clock = systemClock,
    minVersion = "0",
  ) {
    this.#name = name;
    this.#files = [...helpers, name];
    this.#dir = join(dir, name);
    this.#log = log;
    this.#clock = clock;
    this.#minVersion = minVersion;
  }

  /**
   * Brings the copy up to date, and returns the program to run. If the release does not bundle the program, returns the
   * host's. Never throws.
   */
  path(): string | undefined {
    const bundled = bundledProgram(this.#name);
    const hosts = findProgram(this.#name);
    if (!bundled) return hosts;
    const originals = this.#originals(hosts === bundled ? undefined : hosts);
    const copy = join(this.#dir, this.#name);
    const inputs = () => [bundled, copy, LIBRARY_CACHE, ...originals.values()].map(fileIdentity).join();
    if (this.#choice?.inputs === inputs() && this.#clock.steady() < this.#choice.until) return this.#choice.path;
    // The files' identities are read first, so that the next call notices a change during the copying.
    const before = inputs();
    try {
      this.#choice = { path: this.#update(bundled, copy, originals), inputs: before, until: Infinity };
    } catch (error) {
      const path = findProgram(copy) ?? bundled;
      this.#log.warn(`failed to copy the host's ${this.#name}; keeping the current one`, { error: messageOf(error) });
      this.#choice = { path, inputs: before, until: this.#clock.steady() + RETRY_MS };
    }
    return this.#choice.path;
  }

  /** Maps the program and its helpers to their paths on the host. The map is empty if any of them is missing. */
  #originals(hosts: string | undefined): Map<string, string> {
    const found = new Map<string, string>();
    for (const name of this.#files) {
      const path = hosts && (findProgram(name, dirname(hosts)) ?? findProgram(name));
      if (!path) return new Map();
      found.set(name, path);
    }
    return found;
  }

  #update(bundled: string, copy: string, originals: ReadonlyMap<string, string>): string {
    const hosts = originals.get(this.#name);
    const [ofHost, ofCopy] = [hosts, findProgram(copy)].map((path) => (path ? programVersion(path) : ""));
    // The host's version counts even if it is older than the copy, so that a downgrade takes effect. The copy's version
    // counts only if the host has no working program.
    const offered = ofHost || ofCopy;
    if (
      !offered ||
      compareVersions(offered, this.#minVersion) < 0 ||
      compareVersions(offered, programVersion(bundled)) <= 0
    ) {
      this.#forwardTo(dirname(bundled));
      return bundled;
    }
    const isCurrent =
      ofCopy === ofHost && [...originals].every(([name, path]) => isCopyOf(join(this.#dir, name), path));
    if (ofHost && !isCurrent) this.#copy(originals, ofHost);
    return copy;
  }

  #copy(originals: ReadonlyMap<string, string>, version: string): void {
    const staging = `${this.#dir}.new`;
    removeTree(staging);
    try {
      for (const dir of [staging, this.#dir]) mkdirSync(dir, { recursive: true, mode: 0o711 });
      for (const [name, original] of originals) {
        const { atimeMs, mtimeMs } = statSync(original);
        copyFileSync(original, join(staging, name));
        chmodSync(join(staging, name), 0o755);
        utimesSync(join(staging, name), atimeMs / 1_000, mtimeMs / 1_000);
      }
      if (programVersion(join(staging, this.#name)) !== version)
        throw new Error(`a copy does not run in ${dirname(this.#dir)}`);
      syncTree(staging);
      for (const name of this.#files) renameSync(join(staging, name), join(this.#dir, name));
    } finally {
      removeTree(staging);
    }
    this.#log.info(`using a copy of the host's ${this.#name}, which is newer than the bundled one`, { version });
  }

  /** Replaces each copied file with a script that runs the program of the same name in `dir`. */
  #forwardTo(dir: string): void {
    for (const name of this.#files.toReversed()) {
      const path = join(this.#dir, name);
      const script = `#!/bin/sh\nexec ${singleQuoted(join(dir, name))} "$@"\n`;
      if (!existsSync(path)) continue;
      const isDone = statSync(path).size === Buffer.byteLength(script) && readText(path) === script;
      if (!isDone) writeFileAtomic(path, script, 0o755);
    }
  }
}
