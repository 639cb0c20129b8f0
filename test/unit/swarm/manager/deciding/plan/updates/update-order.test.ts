/** The order in which an update replaces the tasks of a service. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Mount_Type } from "#proto/docker/swarmkit/types_pb.js";
import { createdAt } from "../../../../../../../src/swarm/manager/common/tasks.ts";
import { versionOf } from "../../../../../../../src/swarm/store/objects.ts";
import { createWorld, service } from "../../../../support/world.ts";

const volume = { type: Mount_Type.VOLUME, source: "data", target: "/data" };
const cases = [
  { name: "stateless tasks are updated by slot", mounts: [], orders: ["1,2,3", "1,2,3", "1,2,3"] },
  { name: "the oldest stateful task is updated last", mounts: [volume], orders: ["3,2,1", "1,2,3", "3,2,1"] },
];

for (const { name, mounts, orders } of cases) {
  test(name, async (t) => {
    const world = await createWorld();
    t.after(() => world.close());
    for (const node of ["n1", "n2", "n3"]) await world.addNode(node);
    const specOf = (image: string) =>
      service(3, {
        annotations: { name: "db" },
        update: { parallelism: 1n, delay: { seconds: 1n } },
        task: { runtime: { case: "container", value: { image, mounts } } },
      });
    const { id } = await world.control.createService(specOf("first"));
    await world.run(1_000);
    for (const [release, order] of orders.entries()) {
      const version = versionOf(world.control.service(id) ?? assert.fail());
      await world.control.updateService(id, version, specOf(`v${release}`), false);
      await world.run(30_000);
      const tasks = world.running(id).sort((a, b) => createdAt(a) - createdAt(b));
      assert.equal(tasks.map(({ slot }) => slot).join(), order);
    }
  });
}
