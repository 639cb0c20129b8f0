/** Fetches locked files from the mirror, or from Debian's snapshot archive once the mirror has dropped them. */
import { spawnSync } from "node:child_process";
import { hash } from "node:crypto";
import { existsSync, mkdirSync, mkdtempDisposableSync, readFileSync, renameSync } from "node:fs";
import { basename, join } from "node:path";
import { unescape as percentDecoded } from "node:querystring";
import { APT_HELPER, type Archive, mirrorOf } from "./debian-archive.ts";
import type { LockedFile } from "./lock.ts";

export const releaseCache = join(import.meta.dirname, "../.cache/release");

/** Plain HTTP passes apt's caching proxies, and the checksum authenticates the file. */
const DEFAULT_SNAPSHOTS = "http://snapshot.debian.org/archive";
const noConnection =
  /Could not connect|Unable to connect|Could not resolve|failure resolving|Connection failed|timed out/;

export const archiveOf = (path: string): Archive => (path.startsWith("pool/updates/") ? "debian-security" : "debian");

const hasChecksum = (path: string, sha256: string): boolean =>
  existsSync(path) && hash("sha256", readFileSync(path)) === sha256;

export class DownloadError extends Error {}

/** A cache of locked files. */
export class Downloads {
  readonly #dir: string;
  /** The errors of servers that could not be reached, so that their timeout passes only once. */
  readonly #unreachable = new Map<string, string>();

  constructor(cache = releaseCache) {
    this.#dir = join(cache, "downloads");
  }

  /** Returns the path of a verified copy, or throws a `DownloadError`. */
  fetch(file: LockedFile): string {
    this.fetchAll([file]);
    return this.#pathOf(file);
  }

  /** Like `fetch`, with one connection to each server. */
  fetchAll(files: readonly LockedFile[]): string[] {
    const snapshots = (process.env.SKEIN_DEBIAN_SNAPSHOTS || DEFAULT_SNAPSHOTS).replace(/\/$/, "");
    // Two versions of a source package may share a file.
    const distinct = new Map(files.map((file) => [this.#pathOf(file), file]));
    const wanted = [...distinct.values()].filter((file) => !hasChecksum(this.#pathOf(file), file.sha256));
    for (const [archive, group] of Map.groupBy(wanted, ({ path }) => archiveOf(path))) {
      const dropped = this.#download(mirrorOf(archive), group, ({ path }) => path);
      const [failure] = this.#download(
        snapshots,
        [...dropped.keys()],
        ({ snapshot, path }) => `${archive}/${snapshot}/${path}`,
      );
      if (!failure) continue;
      const [file, reason] = failure;
      throw new DownloadError(
        `failed to fetch ${basename(file.path)} (mirror: ${dropped.get(file)}; snapshot archive: ${reason})`,
      );
    }
    return files.map((file) => this.#pathOf(file));
  }

  #pathOf({ path }: LockedFile): string {
    return join(this.#dir, basename(path));
  }

  /** Returns the files that failed, with the reasons. apt does the transfer, with this machine's proxies and certificates. */
  #download(
    server: string,
    files: readonly LockedFile[],
    place: (file: LockedFile) => string,
  ): Map<LockedFile, string> {
    const known = this.#unreachable.get(server);
    if (known !== undefined || files.length === 0) return new Map(files.map((file) => [file, known ?? ""]));
    mkdirSync(this.#dir, { recursive: true });
    using work = mkdtempDisposableSync(join(this.#dir, "partial-"));
    const partial = ({ path }: LockedFile) => join(work.path, basename(path));
    const args = files.flatMap((file) => [
      `${server}/${place(file).replaceAll("+", "%2b")}`,
      partial(file),
      `SHA256:${file.sha256}`,
    ]);
    const { stderr, error } = spawnSync(
      APT_HELPER,
      ["-qq", "-o", "APT::Sandbox::User=root", "download-file", ...args],
      {
        encoding: "utf8",
        env: { ...process.env, LC_ALL: "C" },
      },
    );
    if (error) throw error;
    const errors = [...stderr.matchAll(/^E: (?:Failed to fetch (\S+) +)?(.*)/gm)];
    const failures = new Map<LockedFile, string>();
    for (const file of files) {
      if (hasChecksum(partial(file), file.sha256)) {
        renameSync(partial(file), this.#pathOf(file));
        continue;
      }
      const own = errors.find(([, address = ""]) => percentDecoded(address).endsWith(file.path)) ?? errors[0];
      const reason = own?.[2] ?? "wrong checksum";
      failures.set(file, reason);
      if (noConnection.test(reason)) this.#unreachable.set(server, reason);
    }
    return failures;
  }
}
