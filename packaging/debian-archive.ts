/** Downloads and unpacks packages of any Debian suite and architecture. Nothing is installed, and apt verifies the signatures. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { removeTree } from "../src/base/storage/remove-tree.ts";

export const architectures = ["amd64", "arm64"] as const;
export type Architecture = (typeof architectures)[number];
export const ownArchitecture: Architecture = process.arch === "arm64" ? "arm64" : "amd64";

const KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg";

/** Returns the command's output, and throws if it fails. */
export function outputOf(command: string, args: readonly string[], cwd?: string): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd, encoding: "utf8", maxBuffer: 2 ** 26 });
  if (error) throw error;
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: exit code ${status}\n${stderr || stdout}`);
  return stdout;
}

export interface DebianPackage {
  readonly name: string;
  readonly version: string;
  /** The source package and its version. */
  readonly source: string;
}

/** One suite with its security updates. It has its own apt state, independent of this machine's packages. */
export class DebianSuite implements Disposable {
  readonly #dir = mkdtempSync(join(tmpdir(), "skein-apt-"));
  readonly #options: readonly string[];

  constructor(suite: string, architecture: Architecture = ownArchitecture) {
    if (!existsSync(KEYRING)) throw new Error(`${KEYRING} is missing: apt-get install debian-archive-keyring`);
    const dir = this.#dir;
    for (const part of ["lists/partial", "cache/archives/partial"]) mkdirSync(join(dir, part), { recursive: true });
    const places = [`debian ${suite}`, ...(suite === "sid" ? [] : [`debian-security ${suite}-security`])];
    const sources = places.map((place) => `deb [signed-by=${KEYRING}] http://deb.debian.org/${place} main\n`);
    writeFileSync(join(dir, "sources.list"), sources.join(""));
    writeFileSync(join(dir, "status"), "");
    this.#options = Object.entries({
      "Dir::Etc::SourceList": join(dir, "sources.list"),
      "Dir::Etc::SourceParts": "/dev/null",
      "Dir::Etc::Preferences": "/dev/null",
      "Dir::Etc::PreferencesParts": "/dev/null",
      "Dir::State::Lists": join(dir, "lists"),
      "Dir::State::Status": join(dir, "status"),
      "Dir::Cache": join(dir, "cache"),
      "Dir::Cache::pkgcache": "pkgcache.bin",
      "APT::Architecture": architecture,
      "APT::Architectures": architecture,
      "APT::Sandbox::User": "root",
      "Acquire::Languages": "none",
      "Acquire::Retries": "3",
    }).flatMap(([name, value]) => ["-o", `${name}=${value}`]);
    this.#apt(dir, "--error-on=any", "update");
  }

  #apt(cwd: string, ...args: string[]): string {
    return outputOf("apt-get", ["-qq", ...this.#options, ...args], cwd);
  }

  /** The version that `unpack` would take. */
  versionOf(name: string): string | undefined {
    return /Candidate: (\d\S*)/.exec(outputOf("env", ["LC_ALL=C", "apt-cache", ...this.#options, "policy", name]))?.[1];
  }

  /** The packages, and all that they depend on. */
  withDependencies(names: readonly string[]): string[] {
    const plan = this.#apt(this.#dir, "--simulate", "install", "--no-install-recommends", ...names);
    return plan.match(/(?<=^Inst )\S+/gm) ?? [];
  }

  unpack(names: readonly string[], into: string): DebianPackage[] {
    const downloads = mkdtempSync(join(this.#dir, "downloads-"));
    this.#apt(downloads, "download", ...names);
    mkdirSync(into, { recursive: true });
    return readdirSync(downloads).map((file) => {
      const path = join(downloads, file);
      outputOf("dpkg-deb", ["--extract", path, into]);
      const format = ["Package", "Version", "source:Package", "source:Version"]
        .map((field) => `\${${field}}`)
        .join(" ");
      const [name = "", version = "", ...source] = outputOf("dpkg-deb", ["-W", `--showformat=${format}`, path]).split(
        " ",
      );
      rmSync(path);
      return { name, version, source: source.join(" ") };
    });
  }

  [Symbol.dispose](): void {
    removeTree(this.#dir);
  }
}
