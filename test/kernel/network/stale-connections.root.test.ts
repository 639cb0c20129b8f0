import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import type { AddressInfo, Socket } from "node:net";
import { type TestContext, test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { systemClock } from "../../../src/base/time/clock.ts";
import { openConntrack } from "../../../src/kernel/netfilter/conntrack.ts";
import { scratchNetNs } from "../../../src/kernel/netns.ts";
import { tcpConnectionsTo } from "../../../src/kernel/sockets/sockdiag.ts";
import { tcpConnectIn } from "../../../src/kernel/sockets/socket.ts";
import type { Conntrack, ConntrackFilter } from "../../../src/kernel/types.ts";
import { tcpListenerIn } from "../../support/listener.ts";
import { vipTable } from "../../../src/network/balancer/vip.ts";
import { StaleConnectionReaper } from "../../../src/network/datapath/stale-connections.ts";
import { loadTable } from "../../../src/network/reconcile/nft-apply.ts";
import { OpenNamespace } from "../../../src/network/reconcile/namespaces.ts";
import { endpoint, network, sandbox, world } from "../../unit/network/fixtures.ts";

const TASK = "127.0.0.5";
const task = { address: TASK, owner: "", name: "db.1.old", service: { id: "s" } };

/** One container, in whose own namespace the task's address is. */
async function container(t: TestContext) {
  const ns = scratchNetNs();
  const open = new OpenNamespace("sandbox/c", ns);
  const server = await tcpListenerIn(ns, TASK, 0);
  server.on("connection", (socket) => socket.on("error", () => {}).unref());
  const here = world(
    [network({ id: "n1", name: "net", driver: "overlay" })],
    [sandbox("c", [endpoint({ networkId: "n1" })])],
  );
  const core = {
    clock: systemClock,
    log: nullLogger,
    world: here,
    networks: here.networks,
    namespaces: { find: () => open },
  };
  let tasks: object[] = [];
  const reaper = new StaleConnectionReaper(
    core as never,
    { allParticipants: () => tasks, isFinal: () => true } as never,
  );
  t.after(() => {
    reaper.close();
    server.close();
    open[Symbol.dispose]();
  });
  return {
    ns,
    connect: () => tcpConnectIn(ns, TASK, (server.address() as AddressInfo).port),
    loadVips() {
      const table = vipTable([{ id: "s", vip: "10.0.0.2", backends: [TASK] }]);
      loadTable(open, { do: "load table", table, had: undefined });
    },
    setTasks(...present: object[]) {
      tasks = present;
      reaper.follow("n1");
    },
    /** Removes the task, and waits for the sweep as a task that reuses its address would. */
    async removeTask() {
      const present = [task];
      for (tasks of [present, []]) reaper.follow("n1");
      tasks = present;
      await reaper.blockingFlush("n1");
    },
  };
}

test("a sweep does not enter a container without connections", async (t) => {
  const { ns, loadVips, removeTask } = await container(t);
  loadVips();
  await removeTask();
  const run = t.mock.method(ns, "run");
  await removeTask();
  assert.equal(run.mock.callCount(), 0);
});

test("a sweep aborts a connection that is older than the VIP table, and so is not tracked", async (t) => {
  const { connect, loadVips, removeTask } = await container(t);
  const client = connect();
  t.after(() => client.destroy());
  await once(client, "connect");
  const failed = once(client.resume(), "error");
  loadVips();
  await removeTask();
  assert.equal((await failed)[0].code, "ECONNABORTED");
});

test("a replacement aborts the attempts to reach its predecessor, and no established connection", async (t) => {
  const { connect, ns, removeTask, setTasks } = await container(t);
  await removeTask();
  const established = connect();
  t.after(() => established.destroy());
  await once(established, "connect");
  const input = "table ip gone { chain in { type filter hook input priority 0; tcp flags == syn drop; }; }";
  ns.run(() => execFileSync("nft", ["-f", "-"], { input }));
  const attempt = connect();
  t.after(() => attempt.destroy());
  setTasks({ ...task, name: "db.1.new", address: "127.0.0.6" });
  assert.equal((await once(attempt, "error"))[0].code, "ECONNABORTED");
  assert.equal(tcpConnectionsTo(ns, new Set([TASK])).length, 1);
});

for (const end of ["end", "resetAndDestroy"] as const) {
  test(`a sweep spares a new connection from the port of one that the task has closed with ${end}()`, async (t) => {
    const { ns, removeTask } = await container(t);
    const [VIP, OTHER] = ["127.0.0.10", "127.0.0.6"];
    const server = await tcpListenerIn(ns, "0.0.0.0", 80);
    t.after(() => server.close());
    ns.run(() => writeFileSync("/proc/sys/net/ipv4/ip_local_port_range", "20000 20000"));
    const connectVia = (backend: string) => {
      const input = `flush ruleset
        table ip t { chain deal { type nat hook output priority -100; ip daddr ${VIP} dnat to ${backend}; }; }`;
      ns.run(() => execFileSync("nft", ["-f", "-"], { input }));
      const client = tcpConnectIn(ns, VIP, 80).on("error", () => {});
      t.after(() => client.destroy());
      return client.resume();
    };
    server.on("connection", (socket: Socket) => {
      socket.on("error", () => {}).unref();
      if (socket.localAddress === TASK) socket[end]();
    });
    const old = connectVia(TASK);
    await new Promise((resolve) => old.once("close", resolve));

    using conntrack = openConntrack(ns);
    const { take } = conntrack;
    // Connects between the deletion of the old entry and the abort of its socket.
    t.mock.method(Object.getPrototypeOf(conntrack), "take", async function (this: Conntrack, filter: ConntrackFilter) {
      const flows = await take.call(this, filter);
      assert.equal(flows.length, 1);
      await once(connectVia(OTHER), "connect");
      return flows;
    });
    await removeTask();
    assert.deepEqual(
      tcpConnectionsTo(ns, new Set([VIP])).map(({ srcPort }) => srcPort),
      [20000],
    );
  });
}
