// @isolated
/** A manager's data is deleted only on request. */
import assert from "node:assert/strict";
import { existsSync, mkdtempDisposableSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { nullLogger } from "../../../../src/base/log.ts";
import { writeFileAtomic } from "../../../../src/base/storage/file.ts";
import { recordStepDown, supersededData } from "../../../../src/swarm/manager/membership/split-brain/superseded.ts";
import { removeManagerData } from "../../../../src/swarm/manager/types.ts";
import { createSwarmNode } from "../../../../src/swarm/node/node.ts";
import { clearState, readState, writeState } from "../../../../src/swarm/node/state-file.ts";
import { crashesOf } from "../../../support/disk-steps.ts";
import { FakeExecutor } from "../agent/support.ts";

const DATABASE = "etcd/data/member/snap/db";
const addresses = { listenAddr: "127.0.0.1:1", advertiseAddr: "127.0.0.1:1", dataPathAddr: "" };
const state = { ...addresses, manager: true, remotes: [{ nodeId: "a", addr: "127.0.0.1:2" }] };
const nodeIn = (stateDir: string) => createSwarmNode({ stateDir, executor: new FakeExecutor(), log: nullLogger });

for (const stateFile of ["missing", "damaged", "missing, in files that appear while the daemon runs"]) {
  test(`init, join and leave refuse to delete it when state.json is ${stateFile}`, async () => {
    using dir = mkdtempDisposableSync(join(tmpdir(), "skein-data-"));
    await using node = nodeIn(dir.path);
    const appearsLater = stateFile.includes("appear");
    if (appearsLater) await node.restore();
    writeFileAtomic(join(dir.path, DATABASE), "data");
    if (stateFile === "damaged") writeFileAtomic(join(dir.path, "state.json"), "{");
    if (!appearsLater) await node.restore();
    const init = {
      ...addresses,
      availability: 0,
      autoLock: false,
      dataPathPort: 0,
      forceNewCluster: false,
      defaultAddressPool: [],
      subnetSize: 0,
      spec: create(ClusterSpecSchema),
    };
    const refusal = /already part of a swarm.*Leaving deletes/;
    await assert.rejects(node.init(init), refusal);
    await assert.rejects(node.init({ ...init, forceNewCluster: true }), refusal, "it has no keys");
    await assert.rejects(
      node.join({ ...addresses, availability: 0, remoteAddrs: ["127.0.0.1:2"], joinToken: "" }),
      refusal,
    );
    await assert.rejects(node.leave(false), /--force.*Leaving deletes/);
    assert.ok(existsSync(join(dir.path, DATABASE)));
    await node.leave(true);
    assert.deepEqual([existsSync(join(dir.path, DATABASE)), node.local().state], [false, "inactive"]);
  });
}

test("an interrupted leave leaves the whole membership or none", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-data-"));
  const stateDir = join(dir.path, "swarm");
  writeFileAtomic(join(stateDir, DATABASE), "data");
  writeState(stateDir, state);
  for await (const step of crashesOf(dir.path, () => clearState(stateDir))) {
    if (readState(stateDir)) {
      assert.ok(existsSync(join(stateDir, DATABASE)) && !step.startsWith("end"), step);
      continue;
    }
    await using node = nodeIn(stateDir);
    await node.restore();
    assert.equal(node.local().state, "inactive", step);
  }
});

test("a manager that has stepped down keeps a complete state directory, wherever its demotion is interrupted", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-data-"));
  const files = [DATABASE, "certificates/swarm-node.key", "managers.json"];
  for (const file of files) writeFileAtomic(join(dir.path, file), file);
  writeState(dir.path, state);
  recordStepDown(dir.path, { nodeId: "a", addr: "127.0.0.1:2" });
  for await (const step of crashesOf(dir.path, () => removeManagerData(dir.path))) {
    removeManagerData(dir.path);
    const [kept = "", ...more] = supersededData(dir.path);
    assert.deepEqual([more, existsSync(join(dir.path, "etcd")), readState(kept)?.remotes], [[], false, []], step);
    for (const file of files) assert.equal(readFileSync(join(kept, file), "utf8"), file, step);
  }
});
