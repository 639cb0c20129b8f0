/** etcd's peer port. */
import assert from "node:assert/strict";
import { get, type RequestOptions } from "node:https";
import { text } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { systemClock } from "../../src/base/time/clock.ts";
import { nullLogger } from "../../src/base/log.ts";
import { EtcdSupervisor } from "../../src/swarm/store/etcd/supervisor.ts";
import { managerState } from "../unit/swarm/support/manager-state.ts";

async function setUp(t: TestContext) {
  const { stateDir, credentials } = await managerState(t);
  const options = {
    stateDir,
    name: "node1",
    binary: "etcd",
    forceNewCluster: false,
    clock: systemClock,
    log: nullLogger,
  };
  const version = (port: number | undefined, as: RequestOptions = {}) =>
    new Promise<string>((resolve, reject) => {
      const server = { host: "127.0.0.1", port, servername: "swarm-manager", ca: credentials.rootPem };
      get({ ...server, path: "/version", agent: false, ...as }, (answer) => resolve(text(answer))).on("error", reject);
    });
  const manager = { cert: credentials.certPem, key: credentials.keyPem };
  return { manager, version, start: () => EtcdSupervisor.start(options) };
}

test("it accepts managers over TLS and no other local program", async (t) => {
  const { manager, start, version } = await setUp(t);
  const etcd = await start();
  try {
    assert.match(await version(etcd.peerPort, manager), /etcdserver/);
    await assert.rejects(version(etcd.peerPort));
  } finally {
    await etcd.stop();
  }
});
