/** Allocation after a restore: the wait for the nodes' holdings, and conflicts with those that arrive late. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { ClusterSchema, HeldNetworkSchema, HoldingsSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NetworkSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { EngineDescriptionSchema, RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { heldNetworks } from "../../../../../../src/engine/swarm/held-networks.ts";
import { HoldingsReporter } from "../../../../../../src/swarm/agent/holdings.ts";
import { conflictWarnings } from "../../../../../../src/swarm/manager/deciding/allocator/conflicts.ts";
import { VNI_OPTION, vnisOf } from "../../../../../../src/swarm/manager/deciding/allocator/drivers.ts";
import { wasRestored } from "../../../../../../src/swarm/manager/deciding/allocator/holdings.ts";
import { managerPlugin } from "../../../../../../src/swarm/manager/common/tasks.ts";
import { markRestored } from "../../../../../../src/swarm/manager/deciding/restored.ts";
import { NodeRecords } from "../../../../../../src/swarm/manager/serving/dispatcher/node-records.ts";
import { taskError } from "../../../../../../src/swarm/status/service-status.ts";
import { createWorld, service } from "../../../support/world.ts";

type Held = MessageInitShape<typeof HeldNetworkSchema>;
const at = (host: number) => `10.0.1.${host}/24`;
const container = (host: number, isStatic = false) => ({ address: at(host), containerId: "c1", name: "db", isStatic });

/** Skein nodes `a` and `b` and a Docker node, with the network `net` (10.0.1.0/24). Tasks run on `a` by default. */
async function setUp(t: TestContext) {
  const world = await createWorld();
  t.after(() => world.close());
  const { control, store } = world;
  for (const id of ["a", "b", "docker"]) await world.addNode(id);
  await store.update((tx) => {
    for (const node of tx.all("node")) {
      const plugins = [{ type: "Network", name: "overlay" }, ...(node.id === "docker" ? [] : [managerPlugin])];
      const engine = create(EngineDescriptionSchema, { plugins });
      tx.update("node", { ...node, description: node.description && { ...node.description, engine } });
    }
  });
  const network = async (name: string, more: MessageInitShape<typeof NetworkSpecSchema> = {}) => {
    const { id } = await control.createNetwork(create(NetworkSpecSchema, { ...more, annotations: { name } } as never));
    await world.run(100);
    return () => store.view.get("network", id) ?? assert.fail();
  };
  const net = (await network("net"))().id;
  const records = new NodeRecords(store, world.clock, nullLogger);
  return {
    world,
    net,
    network,
    node: (id: string) => store.view.get("node", id) ?? assert.fail(),
    warnings: () => conflictWarnings(store.view),
    async restore(random = 0) {
      await store.update((tx) => markRestored(tx, random, world.clock.now()));
      world.elect();
    },
    async report(nodeId: string, ...networks: Held[]) {
      const held = networks.map((one) => create(HeldNetworkSchema, { id: net, name: "net", ...one } as never));
      records.holdings(nodeId, held);
      await world.run(1_000);
    },
    async deploy({ target = net, on = "a", restart = { condition: RestartPolicy_RestartCondition.ANY } } = {}) {
      const task = {
        runtime: { case: "container" as const, value: { image: "x" } },
        networks: target ? [{ target }] : [],
        placement: { constraints: [`node.id==${on}`] },
        restart,
      };
      const { id } = await control.createService(service(1, { task }));
      await world.run(1_000);
      return {
        id,
        running: () => world.running(id).map(({ networks }) => networks[0]?.addresses[0]),
        errors: () => store.view.tasksOfService(id).map(taskError).join(),
        vip: () => store.view.get("service", id)?.endpoint?.virtualIps[0]?.addr,
      };
    },
    async attach(nodeId: string, addresses: string[] = []) {
      const spec = {
        runtime: { case: "attachment" as const, value: { containerId: "c2" } },
        networks: [{ target: net, addresses }],
      };
      const task = { id: "attachment", nodeId, desiredState: TaskState.RUNNING, spec, status: {} };
      await store.update((tx) => tx.create("task", create(TaskSchema, task)));
      await world.run(1_000);
      return () => store.view.get("task", task.id)?.networks[0]?.addresses[0];
    },
  };
}

/** Restored, and the wait for `b` has timed out. */
async function withLateNode(t: TestContext) {
  const swarm = await setUp(t);
  await swarm.restore();
  await swarm.report("a");
  await swarm.world.run(30_000);
  return swarm;
}

test("allocation waits with a reason until every Skein node has reported, and avoids what they hold", async (t) => {
  const { deploy, network, node, report, restore } = await setUp(t);
  await restore();
  const newer = await network("newer");
  const [web, other, plain] = [await deploy(), await deploy({ target: newer().id }), await deploy({ target: "" })];
  assert.equal(plain.running().length, 1, "a task that needs no address does not wait");
  await report("a");
  assert.equal(node("a").holdings, undefined);
  for (const one of [web, other]) assert.match(one.errors(), /^waiting up to 30 s for the nodes to report/);
  const addresses = [container(2), { address: at(3) }, { address: at(4), taskId: "forgotten" }];
  await report("b", { addresses }, { id: "lost", subnets: ["10.0.2.0/24"], vnis: [4098] });
  assert.deepEqual([web.vip(), web.running(), web.errors()], [at(5), [at(6)], ""]);
  assert.equal(newer().ipam?.configs[0]?.subnet, "10.0.3.0/24");
  await assert.rejects(network("same", { driverConfig: { name: "overlay", options: { [VNI_OPTION]: "4098" } } }));
  assert.ok((await network("lost", { ipam: { configs: [{ subnet: "10.0.2.0/24" }] } }))().ipam);
});

test("the wait ends after 30 s, and a later leader neither waits nor forgets the holdings", async (t) => {
  const { deploy, report, restore, world } = await setUp(t);
  await restore();
  await report("a", { addresses: [container(4), container(5), container(6), container(7)] });
  const first = await deploy();
  await world.run(27_500);
  assert.deepEqual(first.running(), []);
  await world.run(1_500);
  assert.deepEqual(first.running(), [at(3)]);
  await report("a", { addresses: [container(9), container(10)] });
  world.elect();
  assert.equal((await deploy()).vip(), at(11));
});

test("new VNIs are above those that nodes may hold unreported, and differ between two restores", async (t) => {
  const vnis = [];
  for (const random of [0, 0.5]) {
    const { network, restore, world } = await setUp(t);
    await restore(random);
    await world.run(31_000);
    vnis.push(vnisOf((await network("newer"))()));
  }
  assert.deepEqual(vnis, [[14_097], [59_097]]);
});

test("only what the store does not account for is kept, until the node has released it", async (t) => {
  const { attach, deploy, node, report, restore, world } = await setUp(t);
  const [task] = world.running((await deploy()).id);
  const address = await attach("a");
  await restore();
  const known = [{ address: at(3), taskId: task?.id ?? "" }, { address: at(4) }, { address: at(5), containerId: "c2" }];
  assert.equal(address(), at(5));
  await report("a", { addresses: known });
  assert.equal(node("a").holdings, undefined);
  await report("b", { addresses: known });
  assert.equal(node("b").holdings?.networks[0]?.addresses.length, 3);
  // The first report ends the request to reattach the container.
  await report("b", {});
  await report("b", {});
  await report("a", {});
  assert.deepEqual([node("a").holdings, node("b").holdings], [undefined, undefined]);
  await report("b", { addresses: known });
  assert.equal(node("b").holdings, undefined, "a report counts only if it was requested");
});

test("a held address is not allocated on request or as the last one, and is once it is released", async (t) => {
  const { attach, net, report, restore, world } = await setUp(t);
  await restore();
  await report("a");
  const address = await attach("a", ["10.0.1.9"]);
  assert.equal(address(), undefined);
  await report("b", { addresses: Array.from({ length: 253 }, (_, n) => container(n + 2)) });
  assert.equal(address(), undefined);
  assert.equal(world.allocator.state.allocate(net, "test", 0), undefined);
  await report("b");
  assert.equal(address(), at(9));
});

test("a task that was not scheduled at the time of the backup gets a new address", async (t) => {
  const { deploy, report, restore, world } = await setUp(t);
  const { id } = await deploy({ on: "nowhere" });
  const address = () => world.wanted(id)[0]?.networks[0]?.addresses[0];
  assert.equal(address(), at(3));
  await restore();
  await report("a");
  await report("b", { addresses: [{ address: at(3), taskId: world.wanted(id)[0]?.id ?? "" }] });
  assert.equal(address(), at(4));
});

test("a reported address takes nothing from a task, a virtual IP or another node's load balancer", async (t) => {
  for (const host of [2, 3, 4]) {
    const { deploy, net, node, report, warnings, world } = await withLateNode(t);
    const web = await deploy();
    const balancer = () => node("a").attachments.find(({ network }) => network?.id === net)?.addresses[0];
    const used = () => [web.vip(), ...web.running(), balancer()];
    assert.deepEqual(used(), [at(2), at(3), at(4)]);
    await report("b", { addresses: [container(host)] });
    await world.run(10_000);
    assert.deepEqual([used(), web.errors()], [[at(2), at(3), at(4)], ""]);
    assert.deepEqual(
      node("b").holdings?.reattach.map(({ address }) => address),
      [at(host)],
    );
    await report("b", { addresses: [container(host, true)] });
    await world.run(10_000);
    assert.deepEqual(used(), [at(2), at(3), at(4)]);
    assert.match(warnings().join(), /container db on node b and .* both have .*: stop one of them/);
  }
});

test("a late node's load balancer gets another address through the reattachment of one container", async (t) => {
  const { attach, deploy, node, report } = await withLateNode(t);
  await deploy();
  await report("b", { addresses: [{ address: at(3) }, container(8, true), container(9), container(10)] });
  assert.deepEqual(
    node("b").holdings?.reattach.map(({ address }) => address),
    [at(9)],
  );
  await attach("b");
  assert.deepEqual(node("b").holdings?.reattach, []);
});

test("of two nodes that report one address, neither moves the other's container", async (t) => {
  const { node, report, restore, warnings } = await setUp(t);
  await restore();
  for (const id of ["a", "b"]) await report(id, { addresses: [container(2)] });
  assert.deepEqual([node("a").holdings?.reattach, node("b").holdings?.reattach], [[], []]);
  assert.match(warnings().join(), /stop one of them/);
});

test("nothing is replaced because of a forgotten task, which its node stops", async (t) => {
  const { deploy, report, warnings } = await withLateNode(t);
  const web = await deploy();
  await report("b", { addresses: [{ address: at(3), taskId: "old", name: "old.1" }, { address: at(2) }] });
  assert.deepEqual([web.vip(), web.running(), warnings().length], [at(2), [at(3)], 2]);
  await report("b");
  assert.deepEqual(warnings(), []);
});

test("the late container is reattached, and the user is asked if its address is static", async (t) => {
  const { deploy, node, report, warnings } = await withLateNode(t);
  const once = await deploy({ on: "docker", restart: { condition: RestartPolicy_RestartCondition.NONE } });
  const requested = () => node("b").holdings?.reattach.map(({ address, containerId }) => `${containerId} ${address}`);
  for (const host of [3, 4]) {
    await report("b", { addresses: [container(host)] });
    assert.deepEqual(requested(), [`c1 ${at(host)}`]);
  }
  await report("b", { addresses: [container(3, true)] });
  assert.deepEqual([requested(), once.running()], [[], [at(3)]]);
  assert.match(warnings().join(), /both have 10\.0\.1\.3 on network net: stop one of them/);
});

test("of two containers, the one that the store does not know is reattached", async (t) => {
  for (const addresses of [[], ["10.0.1.2"]]) {
    const { attach, node, report } = await withLateNode(t);
    await attach("a", addresses);
    await report("b", { addresses: [container(2)] });
    await report("a");
    const requested = () => ["a", "b"].flatMap((id) => node(id).holdings?.reattach.map((one) => one.containerId) ?? []);
    assert.deepEqual(requested(), ["c1"]);
    await report("b");
    assert.deepEqual(requested(), []);
  }
});

test("a container that is being reattached takes no address from the other side", async (t) => {
  for (const [moving, staying] of [
    ["a", "b"],
    ["b", "a"],
  ] as const) {
    const { attach, node, report, restore, world } = await setUp(t);
    await restore();
    await world.run(31_000);
    await report(staying, { addresses: [container(2)] });
    assert.notEqual((await attach(moving))(), at(2));
    await report(moving, { addresses: [{ ...container(2), containerId: "c2" }] });
    assert.deepEqual([node("a").holdings?.reattach, node("b").holdings?.reattach], [[], []]);
  }
});

test("a lost network that shares its subnet or VNI with a newer one is reported while a container uses it", async (t) => {
  const { network, report, warnings } = await withLateNode(t);
  await network("newer", { driverConfig: { name: "overlay", options: { [VNI_OPTION]: "5000" } } });
  const lost = { id: "lost-id", name: "lost", subnets: ["10.0.2.0/24"], vnis: [5000] };
  await report("b", { ...lost, addresses: [container(2)] });
  assert.match(
    warnings().join(),
    /^network newer has the VXLAN id and subnet of network lost, .*db from lost-id there$/,
  );
  await report("b", lost);
  assert.deepEqual(warnings(), []);
});

test("a host reports its overlays with their load balancers and standalone containers", () => {
  const overlay = { id: "n", name: "net", driver: "overlay", options: { [VNI_OPTION]: "7" } };
  const network = {
    list: () => [{ ...overlay, ipam: { config: [{ subnet: "10.0.1.0/24" }] } }, { driver: "bridge" }],
    endpoints: () => ["lb-net", "c1", "of-a-task"].map((key, n) => ({ key, name: "db", ipv4: at(n + 2) })),
  };
  const containers = { attached: () => [{ containerId: "c1", networkId: "n", isStatic: true }] };
  const addresses = [{ address: at(2) }, container(3, true)];
  assert.deepEqual(heldNetworks({ network, containers } as never), [
    create(HeldNetworkSchema, { id: "n", name: "net", vnis: [7], subnets: ["10.0.1.0/24"], addresses }),
  ]);
});

test("an agent reports only on request, and repeats a failed reattachment with the next heartbeat", async () => {
  const network = { id: "n", driverState: { options: { [VNI_OPTION]: "7" } }, ipam: { configs: [{ subnet: "s" }] } };
  const task = create(TaskSchema, { id: "t", networks: [{ network, addresses: ["fd00::2/64", at(2)] }] });
  let [calls, attempt] = [0, Promise.withResolvers<void>()];
  const reattach = () => {
    calls++;
    return attempt.promise;
  };
  const reporter = new HoldingsReporter({ reattach }, () => [task], nullLogger);
  assert.deepEqual(reporter.report(undefined), []);
  const holdings = create(HoldingsSchema, { reattach: [{ containerId: "c" }] });
  const [held] = reporter.report(holdings);
  assert.deepEqual([held?.vnis, held?.subnets, held?.addresses.map(({ address }) => address)], [[7], ["s"], [at(2)]]);
  reporter.report(holdings);
  assert.equal(calls, 1);
  attempt.reject(new Error("no manager"));
  await attempt.promise.catch(() => {});
  attempt = Promise.withResolvers<void>();
  reporter.report(holdings);
  assert.equal(calls, 2);
});

test("a restore is recorded even if the first VNI wraps around to 0", async (t) => {
  const { restore, world } = await setUp(t);
  const stored = () =>
    fromBinary(ClusterSchema, toBinary(ClusterSchema, world.store.view.all("cluster")[0] ?? assert.fail()));
  assert.equal(wasRestored(stored()), false);
  await world.store.update((tx) => tx.update("cluster", { ...stored(), firstVni: 2 ** 24 - 10_000 }));
  await restore();
  assert.deepEqual([stored().firstVni, wasRestored(stored())], [0, true]);
});

test("a cluster that an earlier version stored shows whether it was restored", () => {
  const read = (hex: string) => fromBinary(ClusterSchema, Buffer.from(hex, "hex"));
  assert.equal(wasRestored(read("0a0163")), false);
  const restored = read("0a01639044906e");
  assert.deepEqual([restored.firstVni, wasRestored(restored)], [14_096, true]);
});
