/** Downloads and unpacks packages of any Debian suite and architecture. Nothing is installed, and apt verifies the signatures. */
import { spawnSync } from "node:child_process";
import { existsSync, globSync, mkdirSync, mkdtempSync, readdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { readText } from "../src/base/storage/file.ts";
import { removeTree } from "../src/base/storage/remove-tree.ts";

export const architectures = ["amd64", "arm64"] as const;
export type Architecture = (typeof architectures)[number];
export const ownArchitecture: Architecture = process.arch === "arm64" ? "arm64" : "amd64";

export const APT_HELPER = "/usr/lib/apt/apt-helper";
const KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg";

/** Returns the command's output, and throws if it fails. */
export function outputOf(command: string, args: readonly string[], cwd?: string): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, { cwd, encoding: "utf8", maxBuffer: 2 ** 28 });
  if (error) throw error;
  if (status !== 0) throw new Error(`${command} ${args.join(" ")}: exit code ${status}\n${stderr || stdout}`);
  return stdout;
}

export type Archive = "debian" | "debian-security";

const DEFAULT_MIRROR = "http://deb.debian.org";

function configuredMirror(archive: Archive): string | undefined {
  const first = (...filters: string[]) =>
    outputOf("apt-get", ["indextargets", "--format", "$(REPO_URI)", ...filters]).split("\n")[0];
  const labelled = first(`Label: ${archive === "debian" ? "Debian" : "Debian-Security"}`);
  const system = readText("/etc/os-release");
  if (labelled || !/^ID=debian$/m.test(system)) return labelled;
  // Labels are known only after an update. Other vendors use the release's name too, but have no suite for updates.
  const release = /^VERSION_CODENAME=(\w+)/m.exec(system)?.[1];
  return (archive === "debian" ? ["-updates", ""] : ["-security"])
    .map((suffix) => first("--no-release-info", `Release: ${release}${suffix}`, "Component: main"))
    .find(Boolean);
}

const mirrors = new Map<Archive, string>();

/** The address of an archive: below SKEIN_DEBIAN_MIRROR, else as in this machine's apt sources, else Debian's default. */
export function mirrorOf(archive: Archive): string {
  if (process.env.SKEIN_DEBIAN_MIRROR) return `${process.env.SKEIN_DEBIAN_MIRROR.replace(/\/$/, "")}/${archive}`;
  const mirror =
    mirrors.get(archive) ?? (configuredMirror(archive)?.replace(/\/$/, "") || `${DEFAULT_MIRROR}/${archive}`);
  mirrors.set(archive, mirror);
  return mirror;
}

/** The fields of a package in an index or a control file. */
export type Stanza = Readonly<Record<string, string>>;

export const parseStanzas = (text: string): Stanza[] =>
  text
    .split("\n\n")
    .filter((stanza) => stanza.trim() !== "")
    .map((stanza) =>
      Object.fromEntries(
        stanza.matchAll(/^([\w-]+):(.*(?:\n .*)*)/gm).map(([, name, value = ""]) => [name, value.trim()]),
      ),
    );

/** The name and version of a binary package's source package, with a space between them. */
export function sourceOf({ Package, Source = Package ?? "", Version }: Stanza): string {
  return Source.includes("(") ? Source.replace(/[()]/g, "") : `${Source} ${Version}`;
}

/** One suite with its security updates. It has its own apt state, independent of this machine's packages. */
export class DebianSuite implements Disposable {
  readonly #dir = mkdtempSync(join(tmpdir(), "skein-apt-"));
  readonly #options: readonly string[];

  /** With the type "deb-src", it has the source packages instead. */
  constructor(suite: string, architecture: Architecture = ownArchitecture, type: "deb" | "deb-src" = "deb") {
    if (!existsSync(KEYRING)) throw new Error(`${KEYRING} is missing: apt-get install debian-archive-keyring`);
    const dir = this.#dir;
    for (const part of ["lists/partial", "cache/archives/partial"]) mkdirSync(join(dir, part), { recursive: true });
    const places = [`${mirrorOf("debian")} ${suite}`];
    // Experimental has only the packages that differ from unstable's.
    if (suite === "experimental") places.push(`${mirrorOf("debian")} sid`);
    else if (suite !== "sid") places.push(`${mirrorOf("debian-security")} ${suite}-security`);
    const sources = places.map((place) => `${type} [signed-by=${KEYRING}] ${place} main\n`);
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
    try {
      this.#apt(dir, "--error-on=any", "update");
    } catch (error) {
      removeTree(dir);
      throw error;
    }
  }

  #apt(cwd: string, ...args: string[]): string {
    return outputOf("apt-get", ["-qq", ...this.#options, ...args], cwd);
  }

  /** Everything in the suite's indexes. */
  stanzas(): Stanza[] {
    const indexes = globSync(join(this.#dir, "lists/*_{Packages,Sources}{,.lz4,.gz,.xz,.zst}")).sort();
    return indexes.flatMap((index) => parseStanzas(outputOf(APT_HELPER, ["cat-file", index])));
  }

  /** When the archive published the suite's index, in milliseconds. */
  publishedAt(archive: Archive): number {
    const files = globSync(join(this.#dir, "lists/*Release")).filter(
      (path) => /-security_(?:In)?Release$/.test(path) === (archive === "debian-security"),
    );
    return Math.max(...files.map((file) => Date.parse(/^Date: (.*)/m.exec(readText(file))?.[1] ?? "")));
  }

  /** The packages, and all that they depend on. */
  withDependencies(names: readonly string[]): string[] {
    const plan = this.#apt(this.#dir, "--simulate", "install", "--no-install-recommends", ...names);
    return plan.match(/(?<=^Inst )\S+/gm) ?? [];
  }

  unpack(names: readonly string[], into: string): void {
    const downloads = mkdtempSync(join(this.#dir, "downloads-"));
    this.#apt(downloads, "download", ...names);
    mkdirSync(into, { recursive: true });
    for (const file of readdirSync(downloads)) outputOf("dpkg-deb", ["--extract", join(downloads, file), into]);
    removeTree(downloads);
  }

  [Symbol.dispose](): void {
    removeTree(this.#dir);
  }
}
