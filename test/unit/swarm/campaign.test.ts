/** An etcd that is alone leads at once; one with others is left alone. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer } from "node:https";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { type TestContext, test } from "node:test";
import { sleep, systemClock } from "../../../src/base/time/clock.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { certificatePaths } from "../../../src/swarm/ca/files.ts";
import { forceElection } from "../../../src/swarm/store/etcd/campaign.ts";
import { connectEtcd } from "../../../src/swarm/store/etcd/client.ts";
import { EtcdSupervisor } from "../../../src/swarm/store/etcd/supervisor.ts";
import { eventually } from "../../support/lab.ts";
import { managerState } from "./support/manager-state.ts";

/** A peers' port with so many members: first none, as long as it reads its log. Gives what it was sent. */
async function told(t: TestContext, members: number): Promise<string[]> {
  const { stateDir, credentials } = await managerState(t);
  const { certPem: cert, keyPem: key, rootPem: ca } = credentials;
  const sent: string[] = [];
  let looks = 0;
  const server = createServer({ cert, key, ca, requestCert: true }, async (request, response) => {
    const { method, url, headers } = request;
    const body = await buffer(request);
    if (method === "POST") sent.push(`${url} ${headers["x-etcd-cluster-id"]} ${body.toString("hex")}`);
    const list = Array.from({ length: looks++ === 0 ? 0 : members }, () => '{"id":18446744073709551615}');
    response.setHeader("X-Etcd-Cluster-ID", "c1").end(method === "GET" ? `[${list}]` : "");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const { port } = server.address() as AddressInfo;
  await once(server.close(), "close");
  // The port is opened while it is being looked for.
  const opening = sleep(systemClock, 50).then(() => server.listen(port, "127.0.0.1"));
  const { signal } = new AbortController();
  await forceElection({ port, tls: certificatePaths(stateDir), clock: systemClock, signal });
  await opening;
  server.close();
  server.closeAllConnections();
  return sent;
}

test("a member that is alone is told to campaign, once it knows that it is", async (t) => {
  assert.deepEqual(await told(t, 1), ["/raft c1 080e10ffffffffffffffffff01"]);
});

test("a member with others is told nothing: they may have a leader", async (t) => {
  assert.deepEqual(await told(t, 2), []);
});

test("etcd that is started again leads before it would by itself", { timeout: 60_000 }, async (t) => {
  const { stateDir, credentials } = await managerState(t);
  const took: number[] = [];
  // The first start is another case: there etcd knows that it is alone. A busy machine may be late, but not each time.
  for (let start = 0; start < 4; start++) {
    const began = performance.now();
    const options = { stateDir, name: "node1", binary: "etcd", forceNewCluster: false };
    const etcd = await EtcdSupervisor.start({ ...options, clock: systemClock, log: nullLogger });
    const client = connectEtcd(etcd.address, credentials);
    while ((await client.maintenance.status({}, { timeoutMs: 10_000 })).leader === 0n) await sleep(systemClock, 10);
    if (start > 0) took.push(performance.now() - began);
    client.close();
    await etcd.stop();
  }
  assert.ok(Math.min(...took) < 3_000, `an election timeout at least: ${took.map(Math.round)}`);
});

test("only a member that never had others counts as alone, also after a new start", { timeout: 60_000 }, async (t) => {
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
