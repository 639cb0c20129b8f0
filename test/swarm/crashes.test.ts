/**
 * Kills a node in the middle of each operation that changes several of its files; its etcd keeps running. After a restart the
 * node must complete the operation, or be as it was before. The long form crashes at every write, rename, fsync and removal,
 * and then again with a power loss, which also stops etcd and discards what the node has not synced.
 */
import assert from "node:assert/strict";
import { existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { describe, test } from "node:test";
import { inspect } from "node:util";
import type { Cluster, Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole, NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { readFileIfAny } from "../../src/base/storage/file.ts";
import { hasLockedKeys, readCredentials } from "../../src/swarm/ca/files.ts";
import { isLong } from "../support/long-form.ts";
import { despiteErrors, eventually } from "../support/wait.ts";
import { freePort } from "./support/hostile.ts";
import { NodeProcess as Host } from "./support/node-process.ts";

interface Operation {
  start(): Promise<unknown>;
  /** Whether a crash has undone the operation, which must then succeed when it is repeated. */
  isUndone?(): Promise<boolean>;
  assertDone(): Promise<void>;
}

type Role = "worker" | "manager";

async function assertMember(host: Host, manager: Host, role: Role): Promise<void> {
  const { error, isManager, mayRejoin, nodeId, state } = await host.local();
  assert.deepEqual([state, error, mayRejoin], ["active", "", undefined]);
  const node = await manager.ask<Node>("node", nodeId);
  assert.equal(node.status?.state, NodeStatus_State.READY);
  const stored = JSON.parse(readFileSync(join(host.stateDir, "state.json"), "utf8"));
  assert.equal(stored.join, undefined);
  const signs = [isManager, stored.manager, node.managerStatus !== undefined, existsSync(join(host.stateDir, "etcd"))];
  assert.deepEqual(signs, Array(4).fill(role === "manager"));
  if (role === "manager") await host.ask("write");
  else assert.deepEqual(readCredentials(host.stateDir)?.dataKeys, []);
}

const done = ({ assertDone }: Pick<Operation, "assertDone">) =>
  eventually(
    "the operation is complete",
    despiteErrors(() => assertDone().then(() => true)),
  );

async function perform(operation: Operation): Promise<void> {
  await operation.start();
  await done(operation);
}

async function joining(host: Host, manager: Host, role: Role): Promise<Operation> {
  if (await manager.isInactive()) await manager.ask("init");
  if ((await host.local()).isManager) await perform(await changingRole(host, manager, "worker"));
  if (!(await host.isInactive())) await host.ask("leave");
  const joinToken = (await manager.ask<Cluster>("cluster")).rootCa?.joinTokens?.[role];
  return {
    start: () =>
      host
        .ask("join", { remoteAddrs: [manager.addr], joinToken })
        .catch((error) => assert.match(error.message, /in the background/)),
    isUndone: host.isInactive,
    assertDone: () => assertMember(host, manager, role),
  };
}

async function changingRole(host: Host, manager: Host, role: Role): Promise<Operation> {
  const from = role === "worker" ? "manager" : "worker";
  if (await host.isInactive()) await perform(await joining(host, manager, from));
  const { isManager, nodeId: id } = await host.local();
  if (isManager !== (from === "manager")) await perform(await changingRole(host, manager, from));
  return {
    start: () => manager.insist("setRole", { id, desiredRole: role === "worker" ? NodeRole.WORKER : NodeRole.MANAGER }),
    assertDone: () => assertMember(host, manager, role),
  };
}

/** Makes the host the only manager of a new swarm. Returns a check that it works and still has its data. */
async function newSwarm(host: Host): Promise<() => Promise<void>> {
  if (!(await host.isInactive())) await host.ask("leave");
  await host.ask("init");
  const secret = await host.ask<string>("write");
  return async () => {
    await assertMember(host, host, "manager");
    assert.ok((await host.ask<string[]>("secrets")).includes(secret));
  };
}

const clusterOf = (host: Host) =>
  eventually(
    "the store is open",
    despiteErrors(() => host.ask<Cluster>("cluster")),
  );
const KEY_WRITTEN = "rename swarm/certificates/swarm-node.key";

interface Scenario {
  /** The step after which the short form crashes. */
  readonly short: string;
  readonly isPowerLoss?: boolean;
  prepare(host: Host, manager: Host): Promise<Operation>;
}

const scenarios: Record<string, Scenario> = {
  "a promotion": {
    short: "write swarm/etcd/running.json",
    prepare: (host, manager) => changingRole(host, manager, "manager"),
  },
  "a demotion": { short: KEY_WRITTEN, prepare: (host, manager) => changingRole(host, manager, "worker") },
  "a worker's join": { short: KEY_WRITTEN, prepare: (host, manager) => joining(host, manager, "worker") },
  "a manager's join": { short: KEY_WRITTEN, prepare: (host, manager) => joining(host, manager, "manager") },
  "the creation of a swarm": {
    short: "rename swarm/etcd/running.json",
    isPowerLoss: true,
    async prepare(host) {
      if (!(await host.isInactive())) await host.ask("leave");
      return {
        start: () => host.ask("init"),
        isUndone: host.isInactive,
        assertDone: () => assertMember(host, host, "manager"),
      };
    },
  },
  "a forced leave": {
    short: "fsync swarm",
    async prepare(host) {
      const assertIntact = await newSwarm(host);
      return {
        start: () => host.ask("leave"),
        isUndone: async () => !(await host.isInactive()) && (await done({ assertDone: assertIntact })),
        assertDone: async () => assert.ok(await host.isInactive()),
      };
    },
  },
  "--force-new-cluster": {
    short: "rename swarm/etcd/version",
    isPowerLoss: true,
    async prepare(host, other) {
      const assertIntact = await newSwarm(host);
      rmSync(other.stateDir, { recursive: true, force: true });
      await perform(await joining(other, host, "manager"));
      const { nodeId } = await other.local();
      await other.stop();
      // The file is written again when the forced etcd first responds.
      rmSync(join(host.stateDir, "etcd/version"));
      const record = () => JSON.parse(readFileIfAny(join(host.stateDir, "etcd/forced.json")) ?? "null");
      return {
        start: () => host.ask("init", true),
        isUndone: async () => record() === null,
        async assertDone() {
          await assertIntact();
          assert.equal((await host.ask<Node>("node", nodeId)).role, NodeRole.WORKER);
          assert.deepEqual([record().pending, record().removed[0].nodeId], [false, nodeId]);
        },
      };
    },
  },
  "a CA rotation with its renewal": {
    short: "rename swarm/certificates/.swarm-node.crt",
    async prepare(host) {
      const assertIntact = await newSwarm(host);
      const old = readCredentials(host.stateDir);
      return {
        start: () => host.insist("update", { forceRotate: 1n }),
        isUndone: async () => (await clusterOf(host)).spec?.caConfig?.forceRotate === 0n,
        async assertDone() {
          assert.notEqual(readCredentials(host.stateDir)?.rootPem, old?.rootPem);
          assert.notEqual(readCredentials(host.stateDir)?.keyPem, old?.keyPem);
          await assertIntact();
        },
      };
    },
  },
  "the activation of autolock": {
    short: "unlink swarm/unlock-key-unread",
    async prepare(host) {
      const assertIntact = await newSwarm(host);
      host.unlockKey = "";
      return {
        async start() {
          await host.insist("update", { autoLockManagers: true });
          host.unlockKey = await host.ask("unlockKey");
        },
        isUndone: async () => host.unlockKey === "" || !hasLockedKeys(host.stateDir),
        async assertDone() {
          assert.ok(hasLockedKeys(host.stateDir));
          assert.equal(await host.ask("dataKeyCount"), 1, "the old data key is deleted");
          await assertIntact();
        },
      };
    },
  },
};

/** Returns the step before which the host crashed, or undefined if the operation ended first. */
async function interrupt(
  host: Host,
  operation: Operation,
  crash: { at: number | string; isPowerLoss: boolean },
): Promise<string | undefined> {
  await host.ask("arm", crash);
  await operation.start().catch((error) => host.crashedAt() ?? Promise.reject(error));
  const finish = () => operation.assertDone().then(() => host.ask("disarm"));
  await eventually(
    "a crash or the end",
    despiteErrors(() => host.crashedAt() !== undefined || finish().then(() => true)),
  );
  return host.crashedAt();
}

describe("a node survives a crash during", { concurrency: isLong || 3 }, () => {
  for (const [index, [name, { isPowerLoss = false, prepare, short }]] of Object.entries(scenarios).entries()) {
    test(name, async (t) => {
      // On 127.0.0.1, another socket could take the port while the node is down.
      await using host = new Host(`127.0.1.${index + 1}:${await freePort()}`);
      await using manager = new Host(`127.0.2.${index + 1}:${await freePort()}`);
      let last = "no crash";
      try {
        for (const losesPower of isLong ? [false, true] : [isPowerLoss]) {
          let crashes = 0;
          do {
            const operation = await prepare(host, manager);
            const step = await interrupt(host, operation, { at: isLong ? crashes : short, isPowerLoss: losesPower });
            if (step === undefined) break;
            last = `${losesPower ? "power loss" : "crash"} ${++crashes}, before ${step}`;
            console.log(`${t.name}: ${last}`);
            await host.restart();
            if (await operation.isUndone?.()) await operation.start();
            await done(operation);
          } while (isLong);
          assert.notEqual(crashes, 0);
        }
      } catch (error) {
        assert.fail([`after ${last}`, inspect(error), await host.logs(), await manager.logs()].join("\n"));
      }
    });
  }
});

test("a manager that dies before its new unlock key is shown starts unlocked, and locks once it has been", async () => {
  await using host = new Host(`127.0.3.1:${await freePort()}`);
  const assertDone = await newSwarm(host);
  await host.insist("update", { autoLockManagers: true });
  await host.restart();
  await done({ assertDone });
  assert.match((await host.ask<string[]>("warnings")).join(), /not locked with the current unlock key/);
  assert.ok(!hasLockedKeys(host.stateDir));
  host.unlockKey = await host.ask("unlockKey");
  await eventually("it is locked", () => hasLockedKeys(host.stateDir));

  // Without state.json, its data is neither deleted nor exposed.
  await host.stop();
  rmSync(join(host.stateDir, "state.json"));
  await host.restart();
  assert.match((await host.local()).error, /has a manager's data, but no state.json/);
  await host.ask("init", true);
  await done({ assertDone });
  assert.ok(hasLockedKeys(host.stateDir));
});
