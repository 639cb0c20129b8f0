/** Which nodes keep a second copy of an image that no registry has. The transfers are real. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ManagerStatusSchema, NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { fetchImage } from "../../../../../src/engine/swarm/images/fetch.ts";
import { replicateImages } from "../../../../../src/engine/swarm/images/replicate.ts";
import { ImageSwarm, makeImage, PLATFORM } from "./image-swarm.ts";

const { signal } = new AbortController();

function deployed(swarm: ImageSwarm, constraints: string[] = []) {
  const image = makeImage();
  swarm.store("m").images.set(image.id, image);
  const value = { image: "app", imagePin: { variants: [{ id: image.id, platform: PLATFORM, nodeId: "m" }] } };
  const task = { runtime: { case: "container" as const, value }, placement: { constraints } };
  swarm.services.push(create(ServiceSchema, { id: "s", spec: { annotations: { name: "restore" }, task } }));
  const fetch = (nodeId: string) =>
    fetchImage(swarm.host(nodeId), { reference: image.id, image: "app", patienceMs: 0, signal });
  async function replicate(broken = "") {
    const copies: string[] = [];
    const failures = await replicateImages(swarm.services, swarm.nodes, async (nodeId) => {
      if (nodeId === broken) throw new Error("no space");
      if (nodeId !== "m") await fetch(nodeId);
      copies.push(nodeId);
    });
    return [...copies, ...failures.map(({ service, reason }) => `${service} failed on ${reason}`)];
  }
  return { fetch, replicate };
}

const nodeOf = (swarm: ImageSwarm, id: string) => swarm.nodes.find((node) => node.id === id) ?? assert.fail();

test("beside a sole manager, one working worker gets the image, and no other may fetch it", async () => {
  using swarm = new ImageSwarm();
  const { fetch, replicate } = deployed(swarm);
  assert.deepEqual(await replicate(), ["m", "w1"]);
  await assert.rejects(fetch("w2"), /no task on this node uses the image/);
  assert.deepEqual(await replicate("w1"), ["m", "restore failed on w1: no space"]);
  Object.assign(nodeOf(swarm, "w1"), { status: { state: NodeStatus_State.DOWN } });
  assert.deepEqual(await replicate(), ["m", "w2"]);
});

test("a worker that the constraints exclude gets no copy", async () => {
  for (const [constraint, copies] of [
    ["node.hostname==w3", ["m", "w3"]],
    ["node.id==m", []],
  ] as const) {
    using swarm = new ImageSwarm();
    const { fetch, replicate } = deployed(swarm, [constraint]);
    assert.deepEqual(await replicate(), copies);
    await assert.rejects(fetch("w1"), /no task on this node uses the image/);
  }
});

test("with several managers, two of them have it, and no worker", async () => {
  using swarm = new ImageSwarm();
  for (const id of ["w2", "w3"]) nodeOf(swarm, id).managerStatus = create(ManagerStatusSchema);
  const { fetch, replicate } = deployed(swarm);
  assert.deepEqual(await replicate(), ["m", "w2"]);
  assert.deepEqual(await replicate("w2"), ["m", "w3"]);
  await assert.rejects(fetch("w1"), /no task on this node uses the image/);
});
