// @isolated
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { createCsr, createRootCa, MANAGER_OU, signCsr } from "../../../../src/swarm/ca/certificates.ts";
import { hasLockedKeys, lockKeysWith, readCredentials, writeCredentials } from "../../../../src/swarm/ca/files.ts";
import { crashesOf, POWER_LOSS_AT_END } from "../../../support/disk-steps.ts";

for (const isLocked of [false, true]) {
  test(`crashes in two consecutive renewals leave the old or the new pair${isLocked ? ", still locked" : ""}`, async () => {
    using dir = mkdtempDisposableSync(join(tmpdir(), "skein-renewal-"));
    const root = await createRootCa();
    const issue = async () => {
      const { csrPem, keyPem } = await createCsr();
      return { keyPem, certPem: await signCsr({ root, csrPem, cn: "node", ou: MANAGER_OU, o: "cluster" }) };
    };
    const dataKeys = [{ generation: 0, key: randomBytes(32) }];
    writeCredentials(dir.path, { ...(await issue()), rootPem: root.certPem, dataKeys });
    if (isLocked) lockKeysWith(dir.path, randomBytes(32));
    const renew = async (afterCrash?: () => Promise<void>) => {
      const [old, next] = [readCredentials(dir.path), await issue()];
      const seen = new Set<string | undefined>();
      for await (const step of crashesOf(dir.path, () => writeCredentials(dir.path, next))) {
        const found = readCredentials(dir.path);
        assert.deepEqual([found?.dataKeys, hasLockedKeys(dir.path)], [dataKeys, isLocked], step);
        seen.add(found?.certPem);
        if (step === POWER_LOSS_AT_END) assert.equal(found?.certPem, next.certPem);
        await afterCrash?.();
      }
      assert.deepEqual([...seen], [old?.certPem, next.certPem]);
    };
    await renew(renew);
  });
}
