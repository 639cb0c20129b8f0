/** Packages of this machine's own release, which a checkout runs on while the locked ones cannot be fetched. Nothing is installed. */
import { globSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { removeTree } from "../src/base/storage/remove-tree.ts";
import type { Component } from "./components.ts";
import { outputOf, parseStanzas, sourceOf } from "./debian-archive.ts";
import { elfIn, layOut, type PackageVersions, type ProgramFiles, unpackInto } from "./layout.ts";

export interface Substitute {
  readonly files: ProgramFiles;
  readonly versions: PackageVersions;
}

export class Substitutes {
  readonly #work: string;
  readonly #options: readonly string[];
  #isUpdated = false;

  /** `work` is a directory for temporary files. */
  constructor(work: string) {
    this.#work = join(work, "substitute");
    // Container images turn apt's cache off, and each call would then parse all indexes again.
    this.#options = ["-o", "APT::Sandbox::User=root", "-o", `Dir::Cache::pkgcache=${join(work, "pkgcache.bin")}`];
  }

  /** Throws if the release has none. */
  of(name: string, component: Component): Substitute {
    removeTree(this.#work);
    mkdirSync(this.#work, { recursive: true });
    this.#update();
    const isKnown = outputOf("apt-cache", [...this.#options, "pkgnames", name])
      .split("\n")
      .includes(name);
    const own = isKnown ? name : (component.formerly ?? name);
    this.#apt("download", own);
    const [control = {}] = parseStanzas(outputOf("dpkg-deb", ["--field", ...this.#debs()]));
    const libraries = control.Depends?.match(/(?<=^|, )z?lib[\w.+-]+/g) ?? [];
    const missing = this.#apt("--simulate", "install", "--no-install-recommends", "--no-upgrade", ...libraries).match(
      /(?<=^Inst )\S+/gm,
    );
    if (missing) this.#apt("download", ...missing);
    const tree = join(this.#work, "tree");
    unpackInto(tree, this.#debs());
    const read = (file: string) => elfIn(tree, file) ?? (component.files.includes(file) ? undefined : elfIn("/", file));
    return {
      files: layOut(component, read),
      versions: { [name]: { version: control.Version ?? "", source: sourceOf(control) } },
    };
  }

  #update(): void {
    if (this.#isUpdated) return;
    this.#isUpdated = true;
    try {
      this.#apt("update");
    } catch {
      // One unrelated source fails the command. The download reports what matters.
    }
  }

  #debs(): string[] {
    return globSync("*.deb", { cwd: this.#work }).map((file) => join(this.#work, file));
  }

  #apt(...args: string[]): string {
    return outputOf("apt-get", ["-qq", ...this.#options, ...args], this.#work);
  }
}
