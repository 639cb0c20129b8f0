/** The archive of sources that must accompany a release which is passed on, as the GPL and LGPL require. */
import { cpSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { outputOf } from "./debian-archive.ts";
import { Downloads } from "./downloads.ts";
import type { ProgramLock } from "./lock.ts";

const README = `debian/     Debian's source packages of the programs and libraries that Skein bundles, and of the code under
            the GPL or LGPL that is statically linked into them. Unpack one with: dpkg-source -x FILE.dsc
packaging/  the scripts that make the bundled files from Debian's binary packages
`;

export function writeSourceArchive(path: string, lock: ProgramLock, downloads = new Downloads()): void {
  using work = mkdtempDisposableSync(join(tmpdir(), "skein-sources-"));
  const name = basename(path, ".tar");
  const dir = join(work.path, name);
  for (const file of downloads.fetchAll(Object.values(lock.sources).flat()))
    cpSync(file, join(dir, "debian", basename(file)));
  cpSync(import.meta.dirname, join(dir, "packaging"), { recursive: true });
  writeFileSync(join(dir, "README"), README);
  outputOf("tar", ["--owner=root:0", "--group=root:0", "--mode=a+rX", "--sort=name", "-cf", path, name], work.path);
}
