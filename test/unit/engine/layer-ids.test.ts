/** The files that cAdvisor reads, and the check for Docker's data that looks at the same path. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, mkdtempDisposableSync, readFileSync, rmSync, symlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { refuseDockersData } from "../../../src/daemon/docker-install.ts";
import { publishLayerIds } from "../../../src/engine/layer-ids.ts";
import { request, testHost } from "./fakes.ts";

function directories() {
  const dir = mkdtempDisposableSync(join(tmpdir(), "skein-layer-ids-"));
  const [data, run] = [join(dir.path, "data"), join(dir.path, "run")];
  for (const path of [data, run]) mkdirSync(path);
  return { ...dir, data, run };
}

test("a container's mount-id names a directory, also if an earlier version created the container", async () => {
  await using host = await testHost();
  const [data, run] = [join(host.root, "data"), join(host.root, "run")];
  mkdirSync(run, { recursive: true });
  using _published = publishLayerIds(data, run, nullLogger);
  const { Id } = await host.engine.containers.create(request());
  const path = join(data, "image/overlay2/layerdb/mounts", Id, "mount-id");
  const hasLayer = () => existsSync(join(data, "overlay2", readFileSync(path, "utf8"), "diff"));
  assert.ok(hasLayer());
  rmSync(path);
  await host.restart();
  assert.ok(hasLayer());
  refuseDockersData(data);
});

test("a shutdown removes the link, and one that a killed daemon of this version or of 0.6 has left is replaced", () => {
  using dir = directories();
  const isThere = () => existsSync(join(dir.data, "image/overlay2"));
  publishLayerIds(dir.data, dir.run, nullLogger)[Symbol.dispose]();
  assert.ok(!isThere());

  symlinkSync(`../../../proc/4194304/../..${dir.run}/layer-ids`, join(dir.data, "image"));
  for (let start = 0; start < 2; start++) {
    refuseDockersData(dir.data);
    publishLayerIds(dir.data, dir.run, nullLogger);
    assert.ok(isThere());
  }
});

test("Docker's image store is refused and left alone, also behind a link", () => {
  using dir = directories();
  mkdirSync(join(dir.path, "elsewhere/overlay2"), { recursive: true });
  symlinkSync("../elsewhere", join(dir.data, "image"));
  publishLayerIds(dir.data, dir.run, nullLogger)[Symbol.dispose]();
  assert.throws(() => refuseDockersData(dir.data), /the data of a Docker Engine \(image\/overlay2\)/);
});
