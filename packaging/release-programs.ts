/** The programs of a package with their notices, from the locked files only: a checkout's own may be substitutes. */
import { existsSync, mkdtempDisposableSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { readText, replaceFile } from "../src/base/storage/file.ts";
import { type Components, components } from "./components.ts";
import { type Architecture, outputOf } from "./debian-archive.ts";
import { Downloads } from "./downloads.ts";
import { OLDEST_GLIBC } from "./glibc.ts";
import { portableFiles, unpackInto, writePrograms, writeVersions } from "./layout.ts";
import { type ProgramLock, packagesOf } from "./lock.ts";
import type { Notice } from "./notices.ts";

const sourceLine = (source: string): string =>
  `Source: https://snapshot.debian.org/package/${source.replace(" ", "/")}/`;

/** The copyright file in a downloaded binary package, or in the Debian part of a source package. It is kept next to that. */
export function copyrightIn(file: string): string {
  const kept = `${file}.copyright`;
  const command = file.endsWith(".deb")
    ? `dpkg-deb --fsys-tarfile "$0" | tar -xO --wildcards './usr/share/doc/*/copyright'`
    : 'tar -xOf "$0" debian/copyright';
  if (readText(kept) === "") replaceFile(kept, outputOf("sh", ["-c", command, file]), 0o644);
  return readFileSync(kept, "utf8");
}

const modification = (name: string): Notice => ({
  title: `About the modified ${name}`,
  text: `This file differs from Debian's, so that it runs on glibc ${OLDEST_GLIBC}. Its dynamic symbol and version
tables name strtol and its relatives instead of their __isoc23_ variants, and may mark functions that it
never calls as weak. Its code is unchanged.
The change is made by packaging/glibc.ts in Skein's sources.`,
});

const aboutSources: Notice = {
  title: "About the sources",
  text: `Some of this software is licensed under the GNU GPL or LGPL. Its sources are in the archive
skein-VERSION-sources.tar, which "npm run package -- --format sources" builds from the same commit.
Anyone who redistributes this package must offer that archive with it.`,
};

/** Writes the programs into `to`, and returns their notices. Throws if one would not run on every supported host. */
export function releasePrograms(
  to: string,
  lock: ProgramLock,
  architecture: Architecture,
  wanted: Components = components,
  downloads = new Downloads(),
): Notice[] {
  using tree = mkdtempDisposableSync(join(tmpdir(), "skein-programs-"));
  const notices = [aboutSources];
  for (const [name, component] of Object.entries(wanted)) {
    const packages = Object.entries(packagesOf(lock, architecture, name, component));
    unpackInto(tree.path, downloads.fetchAll(packages.map(([, file]) => file)));
    const { files, patched } = portableFiles(component, tree.path);
    writePrograms(to, files);
    notices.push(...patched.map(modification));
    for (const [each, { version, source }] of packages) {
      const text = readFileSync(join(tree.path, "usr/share/doc", each, "copyright"), "utf8");
      notices.push({ title: `Debian's package ${each} ${version}\n${sourceLine(source)}`, text });
    }
  }
  writeVersions(to, lock.packages[architecture]);
  downloads.fetchAll(Object.values(lock.linked));
  for (const [source, file] of Object.entries(lock.linked)) {
    const title = `Statically linked: ${source}\n${sourceLine(source)}`;
    notices.push({ title, text: copyrightIn(downloads.fetch(file)) });
  }
  // Debian's copyright files refer to the common licenses by a path that other distributions lack.
  const common = new Set(notices.flatMap(({ text }) => text.match(/\/usr\/share\/common-licenses\/[\w.-]*\w/g) ?? []));
  return [
    ...notices,
    ...[...common].filter(existsSync).map((path) => ({ title: path, text: readFileSync(path, "utf8") })),
  ];
}
