/** A single etcd member elects itself quickly, and has the regular election timeout before it gets a peer. */
import assert from "node:assert/strict";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { systemClock } from "../../src/base/time/clock.ts";
import { nullLogger } from "../../src/base/log.ts";
import { connectEtcd } from "../../src/swarm/store/etcd/client.ts";
import { EtcdSupervisor } from "../../src/swarm/store/etcd/supervisor.ts";
import { peerUrl } from "../../src/swarm/store/etcd/tunnel.ts";
import { chooseEtcd } from "../../src/swarm/store/etcd/version.ts";
import { eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";
import { managerState } from "../unit/swarm/support/manager-state.ts";

const electionTimeout = ({ pid }: EtcdSupervisor) =>
  /--election-timeout\0(\d+)/.exec(readFileSync(`/proc/${pid}/cmdline`, "utf8"))?.[1];

test("a restarted single member elects itself with the short election timeout", async (t) => {
  const { stateDir, credentials } = await managerState(t);
  for (let start = 0; start < 2; start++) {
    const options = { stateDir, name: "node1", binary: "etcd", forceNewCluster: false };
    const etcd = await EtcdSupervisor.start({ ...options, clock: systemClock, log: nullLogger });
    const client = connectEtcd(etcd.address, credentials);
    try {
      await eventually(
        "it leads",
        async () => (await client.maintenance.status({}, { timeoutMs: HANG_TIMEOUT_MS })).leader !== 0n,
      );
      assert.equal(electionTimeout(etcd), "500");
    } finally {
      client.close();
      await etcd.stop();
    }
  }
});

test("only a member that never had others counts as alone, also after a new start", async (t) => {
  const { stateDir } = await managerState(t);
  const options = { stateDir, name: "node1", binary: "etcd", forceNewCluster: false };
  const isAlone = () => existsSync(join(stateDir, "etcd", "alone"));
  const start = async (peers: readonly string[], more = {}) => {
    const etcd = await EtcdSupervisor.start({ ...options, ...more, clock: systemClock, log: nullLogger });
    etcd.setPeers(peers);
    await eventually("it has created its log", async () => existsSync(join(stateDir, "etcd/data/member/wal")));
    await etcd.stop();
  };
  await start(["node1"]);
  assert.ok(isAlone());
  await start(["node1", "node2"]);
  assert.ok(!isAlone());
  // What is known of the others may be lost; they are there all the same.
  await start([]);
  assert.ok(!isAlone());
  await start(["node1"], { forceNewCluster: true });
  assert.ok(isAlone());
});

test("a single member is restarted once with the regular timeouts before it gets a peer", async (t) => {
  const { stateDir } = await managerState(t);
  const options = { stateDir, name: "node1", binary: "etcd", forceNewCluster: false };
  const etcd = await EtcdSupervisor.start({ ...options, clock: systemClock, log: nullLogger });
  try {
    assert.equal(electionTimeout(etcd), "500");
    await Promise.all([etcd.prepareForPeers(), etcd.prepareForPeers()]);
    await eventually("etcd listens again", () => etcd.isListening());
    assert.equal(electionTimeout(etcd), "3000");
    const { pid } = etcd;
    await etcd.prepareForPeers();
    assert.equal(etcd.pid, pid);
  } finally {
    await etcd.stop();
  }
});

test("a forced new cluster is still forced when etcd's first start fails", async (t) => {
  const { stateDir, credentials } = await managerState(t);
  const options = { stateDir, name: "node1", clock: systemClock, log: nullLogger };
  const old = await EtcdSupervisor.start({ ...options, binary: "etcd", forceNewCluster: false });
  const oldClient = connectEtcd(old.address, credentials);
  try {
    // This member never starts, so the quorum is lost.
    await oldClient.cluster.memberAdd({ peerURLs: [peerUrl("node2")] }, { timeoutMs: HANG_TIMEOUT_MS });
  } finally {
    oldClient.close();
    await old.stop();
  }

  // The first start fails as it does when another program has taken one of etcd's ports.
  const binary = join(stateDir, "failing-etcd");
  const failOnce = `[ "$1" = --version ] || [ -e "$0.failed" ] || { touch "$0.failed"; sleep 0.2; exit 1; }`;
  const { path } = await chooseEtcd("etcd");
  writeFileSync(binary, `#!/bin/sh\n${failOnce}\nexec "${path}" "$@"\n`, { mode: 0o755 });
  const etcd = await EtcdSupervisor.start({ ...options, binary, forceNewCluster: true });
  const client = connectEtcd(etcd.address, credentials);
  const isForced = () => readFileSync(`/proc/${etcd.pid}/cmdline`, "utf8").includes("--force-new-cluster");
  try {
    assert.ok(existsSync(`${binary}.failed`));
    assert.ok(isForced());
    const { members } = await client.cluster.memberList({}, { timeoutMs: HANG_TIMEOUT_MS });
    assert.equal(members.length, 1);

    // A later start must not remove members that have joined since.
    etcd.responded();
    await etcd.restart();
    await eventually("etcd listens again", () => etcd.isListening());
    assert.ok(!isForced());
  } finally {
    client.close();
    await etcd.stop();
  }
});
