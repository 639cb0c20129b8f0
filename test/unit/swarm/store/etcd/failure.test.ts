/** etcd's version decides its flags and whether it is started; its exit is diagnosed; damaged data is never reused or lost. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { systemClock } from "../../../../../src/base/time/clock.ts";
import { nullLogger } from "../../../../../src/base/log.ts";
import { Members } from "../../../../../src/swarm/manager/membership/leadership/members.ts";
import { MemberRebuild } from "../../../../../src/swarm/manager/membership/store/rebuild.ts";
import { diagnoseExit } from "../../../../../src/swarm/store/etcd/failure.ts";
import { moveDataAside } from "../../../../../src/swarm/store/etcd/files.ts";
import { EtcdSupervisor, etcdDir } from "../../../../../src/swarm/store/etcd/supervisor.ts";
import { peerUrl } from "../../../../../src/swarm/store/etcd/tunnel.ts";
import { checkDataVersion, parseEtcdVersion } from "../../../../../src/swarm/store/etcd/version.ts";
import { eventually } from "../../../../support/wait.ts";
import { managerState } from "../../support/manager-state.ts";

const version = (text: string) => parseEtcdVersion(text) ?? assert.fail(text);
const fatal = (msg: string, error?: string) => `${JSON.stringify({ level: "fatal", msg, error })}\n`;

/** An `etcd` that reports this version, and otherwise records its arguments and exits. */
async function fakeEtcd(t: TestContext, reported: string) {
  const { stateDir } = await managerState(t);
  const binary = join(stateDir, "fake-etcd");
  const script = `[ "$1" = --version ] && exec echo "${reported}"\necho "$@" > "$0.args"\necho "no space left on device"\nexit 1`;
  writeFileSync(binary, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const options = { stateDir, binary, name: "node1", forceNewCluster: false, clock: systemClock, log: nullLogger };
  return { options, args: `${binary}.args`, dir: etcdDir(stateDir) };
}

test("the flags follow the version, and an etcd that keeps exiting is reported with its reason", async (t) => {
  const prefixes = { "3.4.23": "--experimental-", "3.5.30": "--experimental-", "3.6.4": "--", "3.7.0-rc.0": "--" };
  const checks = Object.entries(prefixes).map(async ([text, prefix]) => {
    const { args, options } = await fakeEtcd(t, `etcd Version: ${text}`);
    await assert.rejects(EtcdSupervisor.start(options), { message: "etcd exits: no space left on device" });
    const flags = readFileSync(args, "utf8").match(/\S*skip-client-san\S*/g);
    assert.deepEqual(flags, [`${prefix}peer-skip-client-san-verification`]);
  });
  await Promise.all(checks);
});

test("an unsupported version is refused by name and never started", async (t) => {
  for (const text of ["3.3.15", "3.8.0", "4.5.0"]) {
    const { args, options } = await fakeEtcd(t, `etcd Version: ${text}`);
    const message = `etcd ${text} is not supported: install etcd 3.4 to 3.7`;
    await assert.rejects(EtcdSupervisor.start(options), { message });
    assert.equal(existsSync(args), false);
  }
  const { options } = await fakeEtcd(t, "hello");
  await assert.rejects(EtcdSupervisor.start(options), /reports no etcd version/);
  await assert.rejects(EtcdSupervisor.start({ ...options, binary: "/nonexistent" }), /is it installed/);
});

test("data is opened only by a neighbouring minor version", () => {
  for (const data of ["3.4.1", "3.5.9", "3.6.0"]) checkDataVersion(version("3.5.0"), version(data));
  checkDataVersion(version("3.7.0"), undefined);
  assert.throws(
    () => checkDataVersion(version("3.4.23"), version("3.6.1")),
    /etcd 3\.6\.1 .* too new for etcd 3\.4\.23/,
  );
  assert.throws(() => checkDataVersion(version("3.6.1"), version("3.4.23")), /run etcd 3\.5 on every manager first/);
});

test("only a failure that nothing else explains counts as damage", () => {
  const [old, newer] = [version("3.4.23"), version("3.5.30")];
  const cases = [
    [fatal("failed to read WAL, cannot be repaired", "walpb: crc mismatch"), old, true, /walpb: crc mismatch$/],
    ["panic: freepages: failed to get all reachable pages\n\ngoroutine 1 [running]:\n", old, true, /freepages/],
    [fatal("failed to save Raft hard state", "write 0.wal: no space left on device"), old, false, /no space left/],
    [fatal("discovery failed", "listen tcp 127.0.0.1:1: bind: address already in use"), old, false, /in use/],
    ["flag provided but not defined: -x\nUsage:\n  etcd [flags]\n", old, false, /not defined: -x$/],
    [fatal("invalid downgrade; server version is lower"), undefined, false, /too new for etcd 3\.4\.23/],
    ["panic: unknown entry\n", newer, false, /written by etcd 3\.5\.30 .* install etcd 3\.5/],
    [
      fatal("discovery failed", "incompatible with current running cluster"),
      undefined,
      false,
      /3\.4\.23 is incompatible/,
    ],
  ] as const;
  for (const [output, data, damaged, message] of cases) {
    const failure = diagnoseExit(output, old, data);
    assert.match(failure.message, message);
    assert.equal(failure.damaged, damaged, output);
  }
});

test("a member that has lost its write-ahead log is reported as damaged and not started", async (t) => {
  const { args, dir, options } = await fakeEtcd(t, "etcd Version: 3.4.23");
  mkdirSync(join(dir, "data/member/snap"), { recursive: true });
  let reported = false;
  const onDamaged = () => {
    reported = true;
  };
  const etcd = await EtcdSupervisor.start({ ...options, onDamaged });
  try {
    await eventually("the damage is reported", async () => reported);
    assert.match(etcd.failure?.message ?? "", /write-ahead log is missing/);
    assert.equal(existsSync(args), false);
  } finally {
    await etcd.stop();
  }
});

test("data is moved aside only after the leader replaced the member, and not again right away", async (t) => {
  const { dir } = await fakeEtcd(t, "");
  const steps: string[] = [];
  const attempt = (hasQuorum: boolean) => {
    mkdirSync(join(dir, "data"), { recursive: true });
    return new MemberRebuild({
      dir,
      closing: new AbortController().signal,
      clock: systemClock,
      log: nullLogger,
      replaceMember: async () => assert.ok(hasQuorum && steps.push("replace")),
      stopEtcd: async () => void steps.push("stop"),
      onReady: () => steps.push("ready"),
    }).onDamaged();
  };
  await attempt(false);
  assert.deepEqual([steps, readdirSync(dir)], [[], ["data"]]);
  await attempt(true);
  assert.match(readdirSync(dir, { recursive: true }).join(), /^damaged-\d{8}T\d{6}Z,damaged-\w+\/data$/);
  await attempt(true);
  assert.deepEqual(steps, ["replace", "stop", "ready"]);
  rmSync(join(dir, "data"), { recursive: true });
  for (const year of [3000, 3001, 3002]) moveDataAside(dir, Date.UTC(year));
  assert.deepEqual(readdirSync(dir), [
    "damaged-30000101T000000Z",
    "damaged-30010101T000000Z",
    "damaged-30020101T000000Z",
  ]);
});

test("a member that has ever started gets a new id when its node joins again", async () => {
  const removedOnJoin = async (name: string, isLearner: boolean) => {
    const removed: bigint[] = [];
    const cluster = {
      memberList: async () => ({ members: [{ ID: 7n, name, isLearner, peerURLs: [peerUrl("b")] }] }),
      memberRemove: async ({ ID }: { ID: bigint }) => removed.push(ID),
      memberAdd: async () => ({ members: [] }),
    };
    await new Members(() => ({ cluster }) as never).add("b");
    return removed;
  };
  assert.deepEqual(await removedOnJoin("b", false), [7n]);
  assert.deepEqual(await removedOnJoin("b", true), [7n]);
  assert.deepEqual(await removedOnJoin("", true), []);
});
