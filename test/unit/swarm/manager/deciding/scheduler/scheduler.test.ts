import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  NodeStatus_State,
  PluginDescriptionSchema,
  PortConfig_PublishMode,
  TaskState,
} from "#proto/docker/swarmkit/types_pb.js";
import { meets, parseConstraints } from "../../../../../../src/swarm/manager/deciding/records/constraints.ts";
import { NodeInfo } from "../../../../../../src/swarm/manager/deciding/scheduler/nodes.ts";
import { placeTasks } from "../../../../../../src/swarm/manager/deciding/scheduler/place.ts";

const node = (id: string, labels: Record<string, string> = {}) =>
  new NodeInfo(
    create(NodeSchema, {
      id,
      spec: { annotations: { labels } },
      status: { state: NodeStatus_State.READY, addr: "10.1.2.3" },
      description: {
        hostname: `host-${id}`,
        platform: { os: "linux", architecture: "x86_64" },
        resources: {
          nanoCpus: 2_000_000_000n,
          memoryBytes: 1n << 30n,
          generic: [{ resource: { case: "discreteResourceSpec", value: { kind: "gpu", value: 2n } } }],
        },
        engine: {
          plugins: [
            { type: "Network", name: "overlay" },
            { type: "Volume", name: "local" },
          ],
        },
      },
    }),
  );

type Init = Parameters<typeof create<typeof TaskSchema>>[1];
let count = 0;
const tasks = (n: number, init: Init = {}): Task[] =>
  Array.from({ length: n }, () =>
    create(TaskSchema, {
      id: `t${count++}`,
      serviceId: "s",
      status: { state: TaskState.PENDING },
      desiredState: TaskState.RUNNING,
      ...init,
    } as Init),
  );

const run = (list: Task[], nodes: NodeInfo[]) => placeTasks(list, nodes, 0);
const counts = (nodes: NodeInfo[]) => nodes.map(({ byService }) => byService.get("s") ?? 0);

test("constraints", () => {
  const { node: n } = node("n1", { zone: "East" });
  const ok = (...expressions: string[]) => meets(n, parseConstraints(expressions));
  assert.ok(ok("node.id==N1", "node.labels.zone == east", "node.role!=manager", "node.hostname==host-n1"));
  assert.ok(
    ok("node.platform.os==linux", "node.platform.arch==x86_64", "node.ip==10.1.0.0/16", "node.ip!=10.2.0.0/16"),
  );
  assert.ok(ok("node.ip!=2001:db8::/32") && !ok("node.ip==2001:db8::/32") && !ok("node.ip!=nonsense"));
  const ipv6 = { ...n, status: n.status && { ...n.status, addr: "2001:db8::1" } };
  assert.ok(meets(ipv6, parseConstraints(["node.ip==2001:db8::/32", "node.ip==2001:DB8:0::1", "node.ip!=10.0.0.0/8"])));
  assert.ok(!ok("node.labels.zone!=east"));
  assert.ok(ok("node.labels.none!=x"));
  assert.ok(!ok("node.something==x"));
  assert.throws(() => parseConstraints(["node.id=x"]), /expected one operator from ==, !=/);
  assert.throws(() => parseConstraints(["node.id=="]), /value '' is invalid/);
  assert.throws(() => parseConstraints([" ==x"]), /key '' is invalid/);
});

test("the emptiest node of the service wins, then the emptiest", () => {
  const nodes = [node("a"), node("b"), node("c")];
  const running = { status: { state: TaskState.RUNNING } };
  for (const task of tasks(3, { serviceId: "other", nodeId: "a", ...running })) nodes[0]?.add(task);
  run(tasks(1), nodes);
  assert.deepEqual(counts(nodes)[0], 0);
  run(tasks(5), nodes);
  assert.deepEqual(counts(nodes), [2, 2, 2]);
});

test("tasks with skein.balance go only to nodes that announce it to the others", () => {
  const ours = node("ours");
  ours.node.description?.engine?.plugins.push(create(PluginDescriptionSchema, { type: "Feature", name: "balance" }));
  const labelled = (mode: string) => tasks(2, { serviceAnnotations: { labels: { "skein.balance": mode } } });
  const both = [node("docker"), ours];
  run(labelled("client"), both);
  assert.deepEqual(counts(both), [0, 2]);
  assert.equal(
    run(labelled("local"), [node("docker")]).explanation,
    "no suitable node (label skein.balance not supported on 1 node)",
  );
  assert.equal(run(labelled("random"), [node("docker")]).explanation, "");
});

test("tasks with ports and skein.publish labels go only to Skein nodes; others go anywhere", () => {
  const ours = node("ours");
  ours.node.description?.engine?.plugins.push(create(PluginDescriptionSchema, { type: "Manager", name: "skein" }));
  const labelled = { serviceAnnotations: { labels: { "skein.publish.address": "127.0.0.1" } } };
  const ports = { endpoint: { ports: [{ targetPort: 80, publishedPort: 8080 }] } };
  const [docker, both] = [[node("docker")], [node("docker"), ours]];
  const closed = run(tasks(2, { ...labelled, ...ports }), both);
  assert.deepEqual(counts(both), [0, 2]);
  assert.equal(closed.explanation, "");
  assert.equal(
    run(tasks(1, { ...labelled, ...ports }), docker).explanation,
    "no suitable node (labels skein.publish not supported on 1 node)",
  );
  run(tasks(1, labelled), docker);
  run(tasks(1, ports), docker);
  assert.deepEqual(counts(docker), [2]);
});

test("tasks on encrypted networks go where packets can be encrypted", () => {
  const plugins = (...all: [string, string][]) =>
    all.map(([type, name]) => create(PluginDescriptionSchema, { type, name }));
  const [docker, windows, plain, able] = [node("docker"), node("windows"), node("plain"), node("able")];
  if (windows.node.description?.platform) windows.node.description.platform.os = "windows";
  plain.node.description?.engine?.plugins.push(...plugins(["Manager", "skein"]));
  able.node.description?.engine?.plugins.push(...plugins(["Manager", "skein"], ["Encryption", "esp"]));
  const on = (options: Record<string, string>) => ({
    networks: [{ network: { id: "n", spec: { annotations: { name: "sealed" }, driverConfig: { options } } } }],
  });
  const all = [docker, windows, plain, able];
  run(tasks(4, on({ encrypted: "false" })), all);
  assert.deepEqual(counts(all), [2, 0, 0, 2]);
  assert.equal(
    run(tasks(1, on({ encrypted: "" })), [windows, plain]).explanation,
    "no suitable node (network sealed is encrypted: ESP with AES-GCM missing on 2 nodes)",
  );
  // A node of Docker would take it for ESP.
  assert.equal(
    run(tasks(1, on({ encrypted: "wireguard" })), all).explanation,
    "no suitable node (network sealed is encrypted: WireGuard missing on 4 nodes)",
  );
  const both = node("both");
  both.node.description?.engine?.plugins.push(...plugins(["Manager", "skein"], ["Encryption", "wireguard"]));
  run(tasks(1, on({ encrypted: "wireguard" })), [docker, both]);
  assert.deepEqual(counts([both]), [1]);
  run(tasks(2, { ...on({}), serviceId: "s" }), [windows, plain]);
  assert.deepEqual(counts([windows, plain]), [1, 1]);
});

test("an unreached node gets no task on an overlay, and one behind NAT only those on WireGuard", () => {
  const withPlugin = (id: string, type: string, name: string) => {
    const info = node(id);
    const plugins = [
      { type, name },
      { type: "Manager", name: "skein" },
      { type: "Encryption", name: "wireguard" },
    ];
    info.node.description?.engine?.plugins.push(...plugins.map((plugin) => create(PluginDescriptionSchema, plugin)));
    return info;
  };
  const all = [withPlugin("new", "Condition", "Unreached"), withPlugin("home", "Nat", "192.168.1.2")];
  const network = (name: string, options = {}) => ({
    network: { spec: { annotations: { name }, driverConfig: { options } } },
  });
  const sealed = network("sealed", { encrypted: "wireguard" });
  assert.equal(
    run(tasks(1, { networks: [sealed, network("ingress")] }), all).explanation,
    "no suitable node (network sealed spans hosts: no manager has reached 1 node; network ingress is not encrypted with WireGuard: 1 node behind NAT)",
  );
  run(tasks(2, { networks: [sealed] }), all);
  assert.deepEqual(counts(all), [0, 2]);
  run(tasks(2), all);
  assert.deepEqual(counts(all), [2, 2]);
});

test("where hosts reach each other by IPv6, tasks on overlay networks go to no Docker before 25", () => {
  const engine = (id: string, engineVersion: string, ...plugins: [string, string][]) => {
    const info = node(id);
    if (info.node.description?.engine) info.node.description.engine.engineVersion = engineVersion;
    const descriptions = plugins.map(([type, name]) => create(PluginDescriptionSchema, { type, name }));
    info.node.description?.engine?.plugins.push(...descriptions);
    return info;
  };
  const [old, recent] = [engine("old", "24.0.9"), engine("recent", "25.0.0")];
  const on = (name: string) => ({ networks: [{ network: { spec: { annotations: { name }, driverConfig: {} } } }] });
  const four = engine("four", "0.1.0", ["Manager", "skein"]);
  run(tasks(3, on("plain")), [four, old, recent]);
  assert.deepEqual(counts([four, old, recent]), [1, 1, 1]);
  const six = engine("six", "0.1.0", ["Manager", "skein"], ["Tunnel", "ipv6"]);
  run(tasks(3, on("plain")), [six, old, recent]);
  assert.deepEqual(counts([six, old, recent]), [2, 1, 2]);
  const { explanation } = run(tasks(2, { ...on("plain"), spec: { placement: { maxReplicas: 3n } } }), [six, old]);
  assert.equal(
    explanation,
    "no suitable node (network plain: tunnels over IPv6 missing on 1 node; max replicas per node limit exceed)",
  );
  run(tasks(1), [old]);
  assert.deepEqual(counts([old]), [2], "without such a network it takes tasks");
});

test("resources, host ports and max replicas fill nodes up, and the explanation counts them", () => {
  const nodes = [node("a"), node("b")];
  const reservations = { memoryBytes: 512n << 20n };
  const placed = run(tasks(6, { spec: { resources: { reservations } } }), nodes);
  assert.equal(placed.placements.length, 4);
  assert.match(placed.explanation, /^no suitable node \(insufficient resources on 2 nodes\); closest is host-/);
  const gpus = run(
    tasks(5, {
      serviceId: "g",
      spec: {
        resources: {
          reservations: {
            generic: [{ resource: { case: "discreteResourceSpec", value: { kind: "gpu", value: 1n } } }],
          },
        },
      },
    }),
    nodes,
  );
  assert.equal(gpus.placements.length, 4);
  const ports = [{ targetPort: 80, publishedPort: 8080, publishMode: PortConfig_PublishMode.HOST }];
  const hosted = run(tasks(3, { serviceId: "h", endpoint: { ports } }), nodes);
  assert.equal(hosted.placements.length, 2);
  assert.equal(hosted.explanation, "no suitable node (host-mode port already in use on 2 nodes)");
  const limited = run(tasks(3, { serviceId: "m", spec: { placement: { maxReplicas: 1n } } }), nodes);
  assert.equal(limited.explanation, "no suitable node (max replicas per node limit exceed)");
});

test("plugins and platforms", () => {
  const nodes = [node("a")];
  const network = (name: string) => [{ network: { driverState: { name } } }];
  assert.equal(run(tasks(1, { networks: network("overlay") }), nodes).placements.length, 1);
  assert.equal(
    run(tasks(1, { networks: network("weave") }), nodes).explanation,
    "no suitable node (missing plugin on 1 node)",
  );
  const on = (os: string, architecture: string) => ({ spec: { placement: { platforms: [{ os, architecture }] } } });
  assert.equal(run(tasks(1, on("linux", "amd64")), nodes).placements.length, 1);
  assert.equal(
    run(tasks(1, on("windows", "")), nodes).explanation,
    "no suitable node (unsupported platform on 1 node)",
  );
});

test("spread preferences balance branches before nodes", () => {
  const nodes = [
    node("a1", { zone: "a" }),
    node("b1", { zone: "b" }),
    node("b2", { zone: "b" }),
    node("b3", { zone: "b" }),
  ];
  const preferences = [{ preference: { case: "spread", value: { spreadDescriptor: "node.labels.zone" } } }] as const;
  run(tasks(6, { spec: { placement: { preferences: [...preferences] } } }), nodes);
  assert.deepEqual(counts(nodes), [3, 1, 1, 1]);
});

test("a node where the service keeps failing comes last", () => {
  const nodes = [node("a"), node("b")];
  const [sample] = tasks(1);
  assert.ok(sample);
  for (let i = 0; i < 5; i++) nodes[0]?.failed(sample, 0);
  run(tasks(3), nodes);
  assert.deepEqual(counts(nodes), [0, 3]);
  const later = placeTasks(tasks(3), nodes, 400_000);
  assert.ok(later.placements.every(({ nodeId }) => nodeId === "a"));
});

test("a task that fills its node counts for its zone", () => {
  const nodes = ["a1", "a2", "b1", "b2"].map((id) => node(id, { zone: id.slice(0, 1) }));
  const preferences = [{ preference: { case: "spread", value: { spreadDescriptor: "node.labels.zone" } } } as const];
  const { placements } = run(tasks(2, { spec: { placement: { preferences, maxReplicas: 1n } } }), nodes);
  assert.deepEqual(placements.map(({ nodeId }) => nodeId[0]).sort(), ["a", "b"]);
});
