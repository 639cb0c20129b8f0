import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeDescriptionSchema } from "#proto/docker/swarmkit/types_pb.js";
import { FEATURE_PLUGIN_TYPE } from "../../../../src/swarm/specs/features.ts";
import { checkPolicy } from "../../../../src/swarm/policy/check.ts";
import { enforcementWarnings } from "../../../../src/swarm/policy/warnings.ts";
import { createWorld, service } from "../support/world.ts";

type Labels = Record<string, string>;
const closed = { "skein.policy.5432.from": "api" };
const denying = { "skein.policy.default": "deny" };

async function swarm(t: TestContext) {
  const world = await createWorld();
  t.after(() => world.close());
  const settled = async <T>(work: Promise<T>): Promise<T> => {
    work.catch(() => {});
    await world.run(30_000);
    return work;
  };
  const network = (name: string, labels: Labels = {}, subnets: string[] = []) => {
    const ipam = { configs: subnets.map((subnet) => ({ subnet })) };
    return settled(world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name, labels }, ipam })));
  };
  const spec = (name: string, labels: Labels, networks: string[]) =>
    service(1, {
      annotations: { name, labels },
      task: {
        runtime: { case: "container", value: { image: "busybox" } },
        networks: networks.map((target) => ({ target })),
      },
    });
  const addCapableNode = async (id: string) => {
    await world.addNode(id);
    const plugins = [
      { type: FEATURE_PLUGIN_TYPE, name: "network-policy" },
      { type: "Network", name: "overlay" },
    ];
    const description = create(NodeDescriptionSchema, { hostname: id, engine: { plugins } });
    await settled(
      world.store.update((tx) => {
        const node = tx.get("node", id);
        if (node) tx.update("node", { ...node, description });
      }),
    );
  };
  await network("app");
  return {
    world,
    network,
    addCapableNode,
    run: (name: string, labels: Labels = {}, networks = ["app"]) =>
      settled(world.control.createService(spec(name, labels, networks))),
    relabel: (id: string, labels: Labels) => {
      const { meta, spec: before } = world.control.service(id) ?? {};
      return settled(
        world.control.updateService(
          id,
          meta?.version?.index ?? 0n,
          spec(before?.annotations?.name ?? "", labels, ["app"]),
          false,
        ),
      );
    },
  };
}

test("a node without support gets no task with policy labels or on a deny network, and loses one that gets labels", async (t) => {
  const { world, network, run, relabel, addCapableNode } = await swarm(t);
  await world.addNode("old");
  await network("locked", denying);
  const services = [await run("db", closed), await run("web", {}, ["locked"]), await run("later")];
  assert.equal(world.running(services[2]?.id ?? "").length, 1);
  await relabel(services[2]?.id ?? "", closed);
  for (const { id } of services) {
    assert.deepEqual(world.running(id), []);
    assert.match(world.wanted(id)[0]?.status?.err ?? "", /network policy not supported on 1 node/);
  }
  await addCapableNode("new");
  for (const { id } of services) assert.equal(world.running(id)[0]?.nodeId, "new");
});

test("a label change is written into the running task, and a node that has not reported it is named", async (t) => {
  const { world, run, relabel, addCapableNode } = await swarm(t);
  await addCapableNode("n1");
  const { id } = await run("db", { note: "first" });
  const [before] = world.running(id);
  assert.deepEqual(enforcementWarnings(world.control, world.control.services()), []);
  world.frozen.add("n1");
  await relabel(id, { note: "second", ...closed });
  const [after] = world.running(id);
  assert.deepEqual([after?.id, after?.serviceAnnotations?.labels], [before?.id, { note: "first", ...closed }]);
  assert.deepEqual(enforcementWarnings(world.control, world.control.services()), [
    "node n1 has not applied the current policy labels of db",
  ]);
  world.frozen.delete("n1");
  await world.run(1_000);
  assert.deepEqual(enforcementWarnings(world.control, world.control.services()), []);
  await relabel(id, {});
  assert.deepEqual(world.running(id)[0]?.serviceAnnotations?.labels, { note: "first" });
});

test("labels that nothing would enforce are refused", async (t) => {
  const { network, run } = await swarm(t);
  const subnets = ["10.9.1.0/24", "10.9.2.0/24"];
  await network("wide", {}, subnets);
  await assert.rejects(run("a", closed, ["wide"]), /cannot use network wide: .* several IPv4 subnets/);
  await assert.rejects(run("b", closed, []), /needs an overlay network/);
  await assert.rejects(run("c", { "skein.polcy.from": "api" }), /unknown label skein.polcy.from/);
  await assert.rejects(run("d", denying), /is a network label/);
  await assert.rejects(run("e", { "skein.policy.mode": "log" }), /must be enforce or audit/);
  await assert.rejects(network("f", { "skein.policy.default": "drop" }), /must be allow or deny/);
  await assert.rejects(network("g", { "skein.policy.defualt": "deny" }), /did you mean skein.policy.default/);
  await assert.rejects(network("h", denying, ["10.9.3.0/24", "10.9.4.0/24"]), /several IPv4 subnets/);
});

test("policy check resolves names and addresses, and judges each shared network", async (t) => {
  const { world, network, run, addCapableNode } = await swarm(t);
  await addCapableNode("n1");
  await network("locked", denying);
  const stack = (name: string) => ({ "com.docker.stack.namespace": name });
  await run("shop_api", stack("shop"), ["locked", "app"]);
  await run("blog_db", stack("blog"), ["locked", "app"]);
  await run("lone", {}, []);
  const { id } = await run("shop_db", { ...stack("shop"), ...closed });
  const check = (from: string, to: string, port = "5432") => checkPolicy(world.control, { from, to, port });
  const addresses = [
    world.control.service(id)?.endpoint?.virtualIps[0]?.addr,
    world.running(id)[0]?.networks[0]?.addresses[0],
  ];
  for (const to of ["db", "shop/db", "shop_db", id, ...addresses.map((cidr) => cidr?.split("/")[0] ?? "")]) {
    assert.deepEqual([check("api", to).to, check("api", to).label], ["shop_db", "skein.policy.5432.from"], to);
  }
  const { verdict, networks } = check("api", "blog_db");
  assert.equal(verdict, "allowed");
  assert.deepEqual(networks.map((one) => `${one.network} ${one.verdict}`).sort(), ["app allowed", "locked refused"]);
  assert.equal(check("lone", "shop_db").reason, "lone and shop_db share no overlay network");
  assert.equal(check("api", "example.com", "443").reason, "shop_api has no to label");
  assert.throws(() => check("db", "api"), /db is ambiguous/);
  assert.throws(() => check("api", "dv"), /service dv not found/);
  assert.throws(() => check("api", "db", "1-2"), /invalid port/);
});
