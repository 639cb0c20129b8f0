/** A volume that holds the files of an image's VOLUME must be recognized, or an anonymous volume would hide them. */
import assert from "node:assert/strict";
import { copyFileSync, mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { readVolume } from "../../src/engine/store/volume-record.ts";
import { heldImageVolumes } from "../../src/swarm/volumes/image-volumes.ts";

test("volume-with-image-volumes names its paths", () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "volume-"));
  copyFileSync(new URL("fixtures/volume-with-image-volumes.json", import.meta.url), join(dir.path, "volume.json"));
  const paths = heldImageVolumes(readVolume(dir.path, "shop_data")?.labels);
  assert.deepEqual(paths, ["/var/lib/postgresql/data", "/var/lib/postgresql/wal"]);
});
