/** A manager without a port or an etcd process, on virtual time. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nullLogger } from "../../../../../src/base/log.ts";
import { writeFileAtomic } from "../../../../../src/base/storage/file.ts";
import { VirtualClock } from "../../../../../src/base/time/virtual-clock.ts";
import { readCredentials } from "../../../../../src/swarm/ca/files.ts";
import { bootstrapCluster } from "../../../../../src/swarm/manager/membership/bootstrap.ts";
import { HostManager } from "../../../../../src/swarm/manager/host/host-manager.ts";
import { AddressBook } from "../../../../../src/swarm/manager/membership/leadership/address-book.ts";
import type { StoreMemberOptions } from "../../../../../src/swarm/manager/membership/store/store-member.ts";
import { SCHEMA_VERSION } from "../../../../../src/swarm/specs/schema-version.ts";
import { ObjectTables } from "../../../../../src/swarm/store/memory.ts";

/** Its etcd never finds a quorum, and the leader says that it has no member. */
async function restarted(t: TestContext, { isJoining = false } = {}) {
  const opening = Promise.withResolvers<unknown>();
  const steps: string[] = [];
  const stateDir = mkdtempSync(join(tmpdir(), "skein-host-manager-"));
  t.after(() => rmSync(stateDir, { recursive: true }));
  await bootstrapCluster(stateDir);
  new AddressBook(stateDir).set({ leader: "192.0.2.2:2377" });
  if (isJoining) writeFileAtomic(join(stateDir, "etcd", "joining"), "");
  const connect = () => ({ client: () => ({ checkMember: async () => ({ isMissing: true }) }), close() {} });
  const clock = new VirtualClock(Date.now());
  const seen = { changes: 0, member: undefined as unknown as StoreMemberOptions };
  const createMember = (options: StoreMemberOptions) => {
    seen.member = options;
    steps.push("start etcd");
    return { open: () => opening.promise, close: async () => steps.push("stop etcd") };
  };
  const openPort = async () => {
    steps.push("open port");
    return { server: { close: async () => steps.push("close port") } };
  };
  const manager = new HostManager(
    { stateDir, clock, log: nullLogger, listenAddr: "192.0.2.1:2377", advertiseAddr: "192.0.2.1:2377" },
    readCredentials(stateDir) as never,
    { openPort, connect, etcd: { hadData: true, createMember } } as never,
  );
  manager.onChange(() => seen.changes++);
  await Promise.all([manager.start(), clock.advanceAsync(4_001)]);
  return { clock, manager, opening, seen, steps };
}

test("a manager without a quorum starts, and refuses requests", async (t) => {
  const { manager } = await restarted(t);
  assert.deepEqual([manager.serves(), manager.removed(), manager.trouble()], [false, false, undefined]);
  assert.throws(() => manager.control, /does not have a leader/);
});

test("a learner that the leader has removed counts as removed, unlike a member that has served", async (t) => {
  for (const isJoining of [true, false]) assert.equal((await restarted(t, { isJoining })).manager.removed(), isJoining);
});

test("a member that is outdated or removed changes the manager's state, and its listeners learn of it", async (t) => {
  const { manager, seen } = await restarted(t);
  seen.member.onOutdated();
  assert.match(manager.refusal()?.message ?? "", /^This manager's state is older/);
  assert.deepEqual([seen.changes, manager.removed()], [1, false]);
  seen.member.onRemoved();
  assert.deepEqual([seen.changes, manager.removed()], [2, true]);
});

test("a store that fails after startup is reported, and the manager stops once, in reverse order", async (t) => {
  const { clock, manager, opening, steps } = await restarted(t);
  opening.reject(new Error("unreadable"));
  await assert.rejects(manager.failed, /unreadable/);
  await Promise.all([manager.close(), manager.close(), clock.advanceAsync(1_000)]);
  assert.deepEqual(steps, ["open port", "start etcd", "stop etcd", "close port"]);
});

test("a store that fails because the manager stops is not reported", async (t) => {
  const { clock, manager, opening } = await restarted(t);
  const failures: unknown[] = [];
  manager.failed.catch((error) => failures.push(error));
  const closed = manager.close();
  opening.reject(new Error("aborted"));
  await Promise.all([closed, clock.advanceAsync(1_000)]);
  assert.deepEqual(failures, []);
});

test("a manager refuses a store of a later schema version", async (t) => {
  const { manager, opening } = await restarted(t);
  const view = new ObjectTables();
  view.put("cluster", create(ClusterSchema, { id: manager.clusterId, schemaVersion: SCHEMA_VERSION + 1 }));
  opening.resolve({ store: { view } });
  await assert.rejects(manager.failed, /store has schema version \d+, and this version of Skein reads only .*upgrade/);
});
