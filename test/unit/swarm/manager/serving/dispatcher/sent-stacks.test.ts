/** The names of its own stack that a task gets from the managers. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { type AssignmentsMessage, AssignmentsMessageSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { NodeSchema, type Service, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { reservedNames, type StackTable, withStackChanges } from "../../../../../../src/base/net/stack-names.ts";
import { assignmentChanges } from "../../../../../../src/swarm/agent/assignments.ts";
import { managerPlugin } from "../../../../../../src/swarm/manager/common/tasks.ts";
import { AssignmentSet } from "../../../../../../src/swarm/manager/serving/dispatcher/assignments.ts";
import { changedStackEntries } from "../../../../../../src/swarm/manager/serving/dispatcher/sent-stacks.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

function service(stack: string, key: string, ...networks: string[]) {
  const annotations = { name: `${stack}_${key}`, labels: { "com.docker.stack.namespace": stack } };
  const attachments = networks.map((target) => ({ target, aliases: [key, `${key}-${target}`] }));
  return create(ServiceSchema, { id: annotations.name, spec: { annotations, task: { networks: attachments } } });
}

const proxy = { id: "https", spec: { annotations: { labels: { "skein.https.network": "true" } } } };
const taskOf = ({ id, spec }: Service) =>
  create(TaskSchema, {
    id,
    nodeId: "n",
    serviceId: id,
    ...(spec?.annotations && { serviceAnnotations: spec.annotations }),
    status: { state: TaskState.RUNNING },
    networks: [{ network: { id: "a" } }, { network: proxy }],
  });

const current = [managerPlugin, { type: "Feature", name: "stack-names" }];

/** A node that receives a message after each change. */
async function nodeWith(plugins: typeof current) {
  const store = await ObjectStore.open(new MemoryBackend(), new VirtualClock(), nullLogger);
  await store.update((tx) => tx.create("node", create(NodeSchema, { id: "n", description: { engine: { plugins } } })));
  const set = new AssignmentSet("n");
  const lists = new Map<string, { aliases: readonly string[] }[]>();
  const node = {
    bytes: 0,
    table: new Map() as StackTable,
    add: (added: Service) => store.update((tx) => tx.create("service", added)),
    run: (started: Service) => store.update((tx) => tx.create("task", taskOf(started))),
    remove: (kind: "service" | "task", { id }: Service) => store.update((tx) => tx.remove(kind, id)),
    namesOf: ({ id }: Service) =>
      [...(lists.get(id) ?? []), ...reservedNames(node.table.get("shop") ?? [], id, ["a"])]
        .flatMap(({ aliases }) => aliases)
        .sort(),
  };
  const receive = (message: AssignmentsMessage | undefined) => {
    if (!message) return;
    const bytes = toBinary(AssignmentsMessageSchema, message);
    node.bytes += bytes.length;
    const { stacks, tasks } = assignmentChanges(fromBinary(AssignmentsMessageSchema, bytes));
    node.table = withStackChanges(node.table, stacks);
    for (const task of tasks.put) lists.set(task.id, task.stackServices);
  };
  receive(set.complete(store.view));
  store.onCommit((changes) => {
    const tasks = changes.flatMap(({ kind, object }) => (kind === "task" ? object.id : []));
    const services = changes.flatMap((change) =>
      change.kind === "service" ? changedStackEntries(change.old, store.view.get("service", change.object.id)) : [],
    );
    receive(set.next(store.view, tasks, [], services));
  });
  return node;
}

const web = service("shop", "web", "a", "https");
const db = service("shop", "db", "a", "b");

for (const [version, plugins] of Object.entries({ "this version": current, "0.7": [managerPlugin] })) {
  describe(`on a node of ${version}`, () => {
    test("a task learns its stack's names on its networks, follows changes, and keeps them while the stack is removed", async () => {
      const node = await nodeWith(plugins);
      for (const each of [web, service("shop", "far", "b", "https"), service("blog", "api", "a")]) await node.add(each);
      await node.run(web);
      assert.deepEqual(node.namesOf(web), ["web", "web-a"]);
      await node.add(db);
      assert.deepEqual(node.namesOf(web), ["db", "db-a", "web", "web-a"]);
      await node.remove("service", db);
      assert.deepEqual(node.namesOf(web), ["web", "web-a"]);
      await node.remove("service", web);
      assert.deepEqual(node.namesOf(web), ["db", "db-a", "web", "web-a"]);
    });
  });
}

test("a node forgets a removed service with the last task that knew it, and a stack with its last task", async () => {
  const node = await nodeWith(current);
  const later = service("shop", "later", "a");
  for (const each of [web, db, later]) await node.add(each);
  await node.run(web);
  await node.remove("service", db);
  await node.run(later);
  const listed = () => node.table.get("shop")?.map(({ name }) => name);
  assert.deepEqual(listed(), ["shop_web", "shop_db", "shop_later"]);
  await node.remove("task", web);
  assert.deepEqual(listed(), ["shop_web", "shop_later"]);
  await node.remove("task", later);
  assert.equal(node.table.size, 0);
});

test("an update that changes no name wakes no node, and Docker's nodes get no names", async () => {
  assert.deepEqual(changedStackEntries(web, { ...web }), []);
  const node = await nodeWith([]);
  await node.add(web);
  await node.run(web);
  assert.deepEqual(node.namesOf(web), []);
});

test("ten times the services cost ten times the bytes to deploy and remove", async () => {
  const bytesFor = async (count: number) => {
    const node = await nodeWith(current);
    const services = Array.from({ length: count }, (_, n) => service("shop", `s${100 + n}`, "a"));
    for (const each of services) await node.add(each).then(() => node.run(each));
    for (const each of services) await node.remove("service", each);
    for (const each of services) await node.remove("task", each);
    return node.bytes;
  };
  const ratio = (await bytesFor(120)) / (await bytesFor(12));
  assert.ok(ratio < 11, `${ratio}`);
});
