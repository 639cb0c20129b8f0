/** Mounts where they are shared, as on every host that systemd started. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { staysOnRootMount } from "../../../src/kernel/libc.ts";
import { bindMount, mountPointsIn, mountWith, unmount, unmountAll } from "../../../src/kernel/mounts/mount.ts";

test("what is unmounted leaves the disk that is mounted below its source", () => {
  const dir = mkdtempSync(join(tmpdir(), "mount-"));
  const [source, place, disk] = [join(dir, "source"), join(dir, "place"), join(dir, "source/disk")];
  try {
    mountWith("tmpfs", "host", dir, []);
    execFileSync("mount", ["--make-rshared", dir]);
    for (const path of [source, place, disk]) mkdirSync(path);
    mountWith("tmpfs", "disk", disk, []);
    writeFileSync(join(disk, "file"), "");
    const binds = [
      () => bindMount(source, place, { recursive: true }),
      () => mountWith("none", source, place, ["rbind"]),
    ];
    for (const bind of binds) {
      for (const take of [unmount, unmountAll]) {
        bind();
        assert.ok(existsSync(join(place, "disk/file")));
        take(place);
        assert.deepEqual(mountPointsIn(dir), [dir, disk]);
        assert.ok(existsSync(join(disk, "file")));
      }
    }
    unmount(place);
    unmount(join(dir, "nothing"));
  } finally {
    unmount(dir);
    removeTree(dir);
  }
});

test("mounts are found at a directory and below it, whatever the kernel has to spell otherwise in its name", () => {
  const top = mkdtempSync(join(tmpdir(), "mount-"));
  try {
    mountWith("tmpfs", "host", top, []);
    for (const name of ["plain", "two words", "tab\tand\nline", "back\\040slash", "#ü"]) {
      const [dir, below, beside] = [join(top, name), join(top, name, "below"), join(top, `${name}2`)];
      for (const place of [dir, below, beside]) {
        mkdirSync(place);
        mountWith("tmpfs", "disk", place, []);
      }
      assert.deepEqual(mountPointsIn(dir), [dir, below]);
    }
  } finally {
    unmount(top);
    removeTree(top);
  }
});

test("a path that enters a mount, also by a link, does not stay on the root's; one that ends before does", () => {
  // Not below /tmp, which may be a mount itself.
  const top = mkdtempSync("/mount-");
  try {
    mkdirSync(join(top, "disk"));
    mountWith("tmpfs", "disk", join(top, "disk"), []);
    symlinkSync(join(top, "disk"), join(top, "far"));
    symlinkSync(top, join(top, "near"));
    const paths = [".", "near", "nosuch/below", "disk", "disk/nosuch", "far", "far/nosuch", "disk/.."];
    assert.deepEqual(
      paths.filter((path) => staysOnRootMount(`${top}/${path}`)),
      [".", "near", "nosuch/below"],
    );
  } finally {
    unmount(join(top, "disk"));
    removeTree(top);
  }
});
