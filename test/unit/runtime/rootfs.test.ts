import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { test } from "node:test";
import { layersOf, readInLayers } from "../../../src/runtime/rootfs.ts";

test("account files are found through layers and links, never outside", () => {
  const dir = mkdtempSync(`${tmpdir()}/rt-layers-`);
  try {
    for (const path of ["up/etc", "low/etc", "low/usr"]) mkdirSync(`${dir}/${path}`, { recursive: true });
    writeFileSync(`${dir}/low/etc/passwd`, "low");
    writeFileSync(`${dir}/low/usr/group`, "linked");
    symlinkSync("/usr/group", `${dir}/up/etc/group`);
    symlinkSync("../../../../../../etc/hostname", `${dir}/up/etc/escape`);
    symlinkSync("loop", `${dir}/up/etc/loop`);
    const layers = layersOf([
      {
        type: "overlay",
        source: "overlay",
        options: ["index=off", `upperdir=${dir}/up`, `lowerdir=${dir}/none:${dir}/low`],
      },
    ]);
    assert.deepEqual(layers, [`${dir}/up`, `${dir}/none`, `${dir}/low`]);
    assert.equal(readInLayers(layers, "/etc/passwd"), "low");
    assert.equal(readInLayers(layers, "/etc/group"), "linked");
    for (const path of ["/etc/escape", "/etc/loop", "/etc", "/nothing/there"])
      assert.equal(readInLayers(layers, path), undefined);
    writeFileSync(`${dir}/up/etc/passwd`, "up");
    assert.equal(readInLayers(layers, "/etc/passwd"), "up");
  } finally {
    rmSync(dir, { recursive: true });
  }
});
