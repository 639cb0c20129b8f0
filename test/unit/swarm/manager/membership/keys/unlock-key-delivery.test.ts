import assert from "node:assert/strict";
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ClusterSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { heldUnlockKey } from "../../../../../../src/swarm/ca/files.ts";
import { updatedCluster } from "../../../../../../src/swarm/manager/serving/control/cluster.ts";
import { unlockKeyOf } from "../../../../../../src/swarm/manager/membership/keys/autolock.ts";
import { UnlockKeyDelivery } from "../../../../../../src/swarm/manager/membership/keys/unlock-key-delivery.ts";
import type { ControlApi } from "../../../../../../src/swarm/types.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

test("a manager locks itself with a new key once it has sent it, or the client has not asked for it", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-unlock-"));
  const clock = new VirtualClock();
  let cluster = create(ClusterSchema);
  const start = () => new UnlockKeyDelivery({ stateDir: dir.path, cluster: () => cluster, clock, log: nullLogger });
  let delivery = start();
  const store: Partial<ControlApi> = {
    cluster: () => cluster,
    unlockKey: async () => "key",
    updateCluster: async (_version, spec, rotation) => {
      cluster = updatedCluster(cluster, spec, rotation);
      delivery.follow();
      return cluster;
    },
  };
  const control = () => delivery.track(store as ControlApi);
  const rotate = (through = control(), autoLockManagers = true) =>
    through.updateCluster(0n, create(ClusterSpecSchema, { encryptionConfig: { autoLockManagers } }), {
      worker: false,
      manager: false,
      unlockKey: true,
    });
  const isCurrent = () => heldUnlockKey(dir.path) === unlockKeyOf(cluster);

  await rotate();
  await control().unlockKey();
  assert.ok(!isCurrent(), "the response has not left yet");
  await clock.advanceAsync(1);
  assert.ok(isCurrent());

  await rotate();
  await clock.advanceAsync(29_000);
  assert.ok(!isCurrent());
  await clock.advanceAsync(1_000);
  assert.ok(isCurrent());

  await rotate(store as ControlApi);
  assert.ok(isCurrent(), "another manager has served the change");

  const previous = heldUnlockKey(dir.path);
  await rotate();
  delivery.close();
  delivery = start();
  delivery.follow();
  await clock.advanceAsync(3_600_000);
  assert.deepEqual([heldUnlockKey(dir.path), delivery.warnings.length], [previous, 1]);
  await control().unlockKey();
  delivery.close();
  assert.deepEqual([isCurrent(), delivery.warnings], [true, []]);

  await rotate();
  await rotate(control(), false);
  assert.equal(heldUnlockKey(dir.path), undefined);
});
