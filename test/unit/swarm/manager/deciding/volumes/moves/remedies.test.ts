import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, ServiceSchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { placementRemedies } from "../../../../../../../src/swarm/manager/deciding/volumes/moves/remedies.ts";
import { splitDataWait } from "../../../../../../../src/swarm/manager/deciding/volumes/placement/blocked-updates.ts";
import { ObjectTables } from "../../../../../../../src/swarm/store/memory.ts";

test("a suggested command names a node by its ID once another node has its host name", () => {
  const view = new ObjectTables();
  const node = (id: string) =>
    create(NodeSchema, { id, description: { hostname: "w1" }, spec: { availability: NodeSpec_Availability.PAUSE } });
  const service = create(ServiceSchema, {
    id: "s",
    spec: { annotations: { name: "db" }, task: { placement: { constraints: ["node.labels.disk==ssd"] } } },
  });
  const pin = (source: string, serviceName: string, nodeId: string) => [
    create(VolumePinSchema, { source, serviceName, slot: 1n, nodeId, hostname: "w1" }),
  ];
  const commands = () => [
    ...placementRemedies(service, node("n1"), view),
    splitDataWait([pin("a", "web", "n1"), pin("b", "db", "n3")], "web", view)?.match(/'(.*)'/)?.[1],
  ];
  const naming = (name: string) => [
    `docker node update --availability active ${name}`,
    `docker node update --label-add disk=ssd ${name}`,
    `skein service move db.1 ${name}`,
  ];
  view.put("service", service);
  view.put("node", node("n1"));
  assert.deepEqual(commands(), naming("w1"));
  view.put("node", node("n2"));
  assert.deepEqual(commands(), naming("n1"));
});
