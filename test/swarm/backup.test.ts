/** A backup of a running manager is checked before it is handed over, and withheld if it would not restore. */
import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, it } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSpecSchema, NodeSpec_Availability, SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { IdleHost } from "../../bench/support/scale-host.ts";
import { nullLogger as log } from "../../src/base/log.ts";
import { systemClock as clock } from "../../src/base/time/clock.ts";
import { backUpOnline } from "../../src/cli/online-backup.ts";
import {
  heldUnlockKey,
  lockKeysWith,
  readCredentials,
  unlockKeys,
  writeCredentials,
} from "../../src/swarm/ca/files.ts";
import { capture } from "../../src/swarm/manager/membership/backup/capture.ts";
import { readStoreCopy } from "../../src/swarm/manager/membership/store/store-copy.ts";
import { createSwarmNode } from "../../src/swarm/node/node.ts";
import { connectEtcd, type EtcdClient } from "../../src/swarm/store/etcd/client.ts";
import { runningEtcd } from "../../src/swarm/store/etcd/supervisor.ts";
import { eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";
import { freePort } from "./support/hostile.ts";

const skip = spawnSync("etcd", ["--version"]).error ? "needs etcd" : false;

describe("backup of a running manager", { skip }, () => {
  const dir = mkdtempSync(join(tmpdir(), "skein-backup-"));
  const stateDir = join(dir, "swarm");
  const node = createSwarmNode({ stateDir, executor: new IdleHost("manager"), log });
  const credentials = (of = stateDir) => readCredentials(of) ?? assert.fail("no credentials");

  before(async () => {
    const addr = `127.0.0.1:${await freePort()}`;
    await node.init({
      listenAddr: addr,
      advertiseAddr: addr,
      dataPathAddr: "",
      dataPathPort: 0,
      forceNewCluster: false,
      autoLock: true,
      defaultAddressPool: [],
      subnetSize: 0,
      availability: NodeSpec_Availability.DRAIN,
      spec: create(ClusterSpecSchema, { encryptionConfig: { autoLockManagers: true } }),
    });
  });

  after(async () => {
    await node[Symbol.asyncDispose]();
    rmSync(dir, { recursive: true, force: true });
  });

  async function captureWith(change: (client: EtcdClient) => object = () => ({}), quorumWaitMs = HANG_TIMEOUT_MS) {
    const real = connectEtcd(`127.0.0.1:${runningEtcd(stateDir)?.record.clientPort}`, credentials());
    const client = () => ({ ...real, ...change(real) });
    const to = mkdtempSync(join(dir, "copy-"));
    return await capture({ stateDir, client, quorumWaitMs, clock, log }, to, new AbortController().signal).finally(
      () => {
        real.close();
        rmSync(to, { recursive: true });
      },
    );
  }

  it("says so if no write confirms that it is current", async () => {
    const put = () => Promise.reject(new Error("no quorum"));
    assert.deepEqual(await captureWith(() => ({ kv: { put } }), 0), { isCurrent: false });
  });

  it("is refused if the snapshot is cut short, or a file changes while the log is copied", async () => {
    async function* snapshot() {
      yield { blob: new Uint8Array(4096) };
    }
    await assert.rejects(
      captureWith(({ maintenance }) => ({ maintenance: { ...maintenance, snapshot } })),
      /checksum/,
    );
    let puts = 0;
    const put = async () => {
      if (puts++ === 0) throw new Error("an election");
      setImmediate(() => writeFileSync(join(stateDir, "certificates", "new"), ""));
    };
    await assert.rejects(
      captureWith(() => ({ kv: { put } })),
      /changed during the backup/,
    );
  });

  it("is refused if its keys are not locked yet, or do not decrypt its data", async () => {
    const [unlockKey, { dataKeys }] = [heldUnlockKey(stateDir), credentials()];
    lockKeysWith(stateDir, undefined);
    await assert.rejects(captureWith(), /has not locked its keys yet/).finally(() => lockKeysWith(stateDir, unlockKey));
    writeCredentials(stateDir, { dataKeys: [] });
    await assert.rejects(captureWith(), /data key is missing/).finally(() => writeCredentials(stateDir, { dataKeys }));
  });

  it("has every earlier write and opens only with an unlock key, while keys rotate and clients write", async () => {
    const control = node.control();
    const write = (name: string) =>
      control.createSecret(create(SecretSpecSchema, { annotations: { name }, data: Buffer.from("x") }));
    const { id } = await write("before");
    const keys = [heldUnlockKey(stateDir)];
    const file = join(dir, "backup.tar");
    const backup = backUpOnline(stateDir, file);
    for (let n = 0; n < 3; n++) {
      await write(`during-${n}`);
      await eventually("the unlock key is rotated", async () => {
        const { meta, spec = assert.fail() } = control.cluster();
        const rotation = { worker: false, manager: false, unlockKey: true };
        return await control.updateCluster(meta?.version?.index ?? 0n, spec, rotation).then(
          () => true,
          () => false,
        );
      });
      keys.push(control.cluster().unlockKeys[0]?.key);
    }
    assert.deepEqual(await backup, { isCurrent: true });
    assert.ok(!readFileSync(file).includes("PRIVATE KEY"));
    mkdirSync(join(dir, "out"));
    execFileSync("tar", ["-xf", file, "-C", join(dir, "out")]);
    const restored = join(dir, "out", "swarm");
    assert.throws(() => readCredentials(restored), { name: "Locked" });
    assert.ok(keys.some((key) => key && unlockKeys(restored, key)));
    const { view } = await readStoreCopy(credentials(restored), { stateDir: restored, clock, log });
    assert.ok(view.get("secret", id));
  });
});
