/** The names of its own stack that a task's assignment carries. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import type { AssignmentsMessage } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { NodeSchema, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../src/base/log.ts";
import { managerPlugin } from "../../../src/swarm/manager/common/tasks.ts";
import { AssignmentSet } from "../../../src/swarm/manager/serving/dispatcher/assignments.ts";
import { StackServices } from "../../../src/swarm/manager/serving/dispatcher/stack-services.ts";
import { MemoryBackend } from "../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

function service(stack: string, key: string, ...networks: string[]) {
  const annotations = { name: `${stack}_${key}`, labels: { "com.docker.stack.namespace": stack } };
  const attachments = networks.map((target) => ({ target, aliases: [key, `${key}-${target}`] }));
  return create(ServiceSchema, { id: annotations.name, spec: { annotations, task: { networks: attachments } } });
}

const namesIn = (message: AssignmentsMessage | undefined) =>
  message?.changes.flatMap(({ assignment }) =>
    assignment?.item.case === "task" ? assignment.item.value.stackServices.flatMap(({ aliases }) => aliases) : [],
  );

test("a task learns its stack's names on its networks, follows changes, and keeps them while the stack is removed", async () => {
  const store = await ObjectStore.open(new MemoryBackend(), new VirtualClock(), nullLogger);
  const web = service("shop", "web", "a", "https");
  const db = service("shop", "db", "a", "b");
  await store.update((tx) => {
    const engine = { plugins: [managerPlugin] };
    tx.create("node", create(NodeSchema, { id: "n", description: { engine } }));
    for (const each of [web, service("shop", "far", "b", "https"), service("blog", "api", "a")])
      tx.create("service", each);
    const proxy = { id: "https", spec: { annotations: { labels: { "skein.https.network": "true" } } } };
    tx.create(
      "task",
      create(TaskSchema, {
        id: "t",
        nodeId: "n",
        serviceId: web.id,
        ...(web.spec?.annotations && { serviceAnnotations: web.spec.annotations }),
        status: { state: TaskState.RUNNING },
        networks: [{ network: { id: "a" } }, { network: proxy }],
      }),
    );
  });
  const stacks = new StackServices(() => store.view);
  const set = new AssignmentSet("n", undefined, (task) => stacks.of(task));
  const next = (...versions: Parameters<StackServices["changed"]>) =>
    namesIn(
      set.next(
        store.view,
        stacks.changed(...versions).map(({ id }) => id),
        [],
      ),
    );
  assert.deepEqual(namesIn(set.complete(store.view)), ["web", "web-a"]);
  assert.deepEqual(stacks.changed(web, { ...web }), []);

  await store.update((tx) => tx.create("service", db));
  assert.deepEqual(next(undefined, db), ["db", "db-a", "web", "web-a"]);
  await store.update((tx) => tx.remove("service", db.id));
  assert.deepEqual(next(db, undefined), ["web", "web-a"]);
  await store.update((tx) => tx.remove("service", web.id));
  assert.deepEqual(next(web, undefined)?.sort(), ["db", "db-a", "web", "web-a"]);
});
