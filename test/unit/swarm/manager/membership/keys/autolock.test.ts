import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { createLogger } from "../../../../../../src/base/log.ts";
import { hasLockedKeys, writeCredentials } from "../../../../../../src/swarm/ca/files.ts";
import { applyAutolock } from "../../../../../../src/swarm/manager/membership/keys/autolock.ts";

test("the keys stay locked while the spec says autolock, even if the store has no unlock key", (t) => {
  const dir = mkdtempSync(join(tmpdir(), "autolock-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const logged: string[] = [];
  const isLockedAfter = (autoLockManagers: boolean, subsystem: string) => {
    const unlockKeys = [{ subsystem, key: Buffer.alloc(32, 1) }];
    const cluster = create(ClusterSchema, { spec: { encryptionConfig: { autoLockManagers } }, unlockKeys });
    applyAutolock(
      dir,
      cluster,
      createLogger((line) => logged.push(line), "error"),
    );
    return hasLockedKeys(dir);
  };
  writeCredentials(dir, { keyPem: "key" });
  assert.equal(isLockedAfter(true, "manager"), true);
  assert.equal(isLockedAfter(true, "swarm-manager"), true);
  assert.match(logged.join(), /autolock but no unlock key/);
  assert.equal(isLockedAfter(false, "manager"), false);
});
