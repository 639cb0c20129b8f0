/** An image with Debian's restic and a shell, built from packages that are unpacked in `.cache/restic`. */
import { existsSync, mkdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { writeArchive } from "../../src/lab/image/archive.ts";
import { LayerWriter } from "../../src/lab/image/layer.ts";
import { baseLayer } from "../../src/lab/image/library.ts";
import { librariesIn, unpackPackages } from "../../src/lab/image/packages.ts";

const cache = new URL("../../.cache/restic", import.meta.url).pathname;

/** The path of the archive for `docker load`, with the tag `restic/restic`. The first call needs a network. */
export async function resticArchive(): Promise<string> {
  const archive = join(cache, "restic.tar");
  if (existsSync(archive) && statSync(archive).mtimeMs > statSync(import.meta.filename).mtimeMs) return archive;
  mkdirSync(cache, { recursive: true });
  const root = await unpackPackages(cache, ["restic", "busybox"]);
  const layer = new LayerWriter();
  for (const path of ["usr/bin/restic", ...(await librariesIn(root, "usr/bin/restic"))]) layer.copy(root, path);
  const layers = [await baseLayer(root), await layer.finish()];
  const config = { Cmd: ["restic"], Env: ["PATH=/usr/bin:/bin"] };
  await writeArchive(archive, [{ tags: ["restic/restic:latest"], layers, config }]);
  return archive;
}
