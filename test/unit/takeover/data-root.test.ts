import assert from "node:assert/strict";
import { mkdirSync, mkdtempDisposableSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { refuseDockersData } from "../../../src/daemon/docker-install.ts";
import { isStoredIn, throughWidestMount } from "../../../src/kernel/mounts/mount-table.ts";
import { copyRemedy, dataRootFindings } from "../../../src/takeover/data-root.ts";

test("no message recommends a data root inside Docker's", () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-roots-"));
  const root = dir.path;
  mkdirSync(join(root, "image/overlay2"), { recursive: true });
  assert.throws(() => refuseDockersData(root), /a directory of its own, outside \S+$/);
  for (const mount of [root, join(root, "volumes")]) assert.match(copyRemedy(root, mount), /^allow time for the copy/);
  assert.equal(copyRemedy(root, "/"), `set data-root to a directory on /, outside ${root}`);
});

test("a data root inside Docker's needs consent, also behind a symbolic link", () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-roots-"));
  const root = join(dir.path, "docker");
  mkdirSync(join(root, "skein"), { recursive: true });
  symlinkSync(join(root, "skein"), join(dir.path, "link"));
  const verdictOf = (name: string) => dataRootFindings(root, join(dir.path, name))[0]?.verdict;
  assert.deepEqual(["docker", "docker/new", "link", "docker-skein"].map(verdictOf), [
    "refuse",
    "confirm",
    "confirm",
    undefined,
  ]);
});

test("bind mounts do not hide where a directory is stored", () => {
  const mounts = [
    "8:1 / /",
    "8:2 / /srv/disk",
    "8:2 /docker /var/lib/docker",
    "8:2 /docker/skein /var/lib/skein",
    "0:9 / /srv/disk/docker/tmp",
  ];
  const table = mounts.map((mount) => `1 1 ${mount} rw - ext4 disk rw\n`).join("");
  assert.equal(isStoredIn("/var/lib/skein", "/var/lib/docker", table), true);
  assert.equal(isStoredIn("/srv/disk/skein", "/var/lib/docker", table), false);
  assert.equal(throughWidestMount("/var/lib/docker/volumes", table), "/srv/disk/docker/volumes");
  assert.equal(throughWidestMount("/var/lib/docker/tmp", table), "/var/lib/docker/tmp");
});
