import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ImagePinSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { fetchImage } from "../../../../../src/engine/swarm/images/fetch.ts";
import { dialManager } from "../../../../../src/engine/swarm/images/managers.ts";
import { pinnedImage } from "../../../../../src/engine/swarm/images/pinned.ts";
import { fetchResponse, remoteBlobs } from "../../../../../src/engine/swarm/images/wire.ts";
import { eventually, stalledAt } from "../../../../support/wait.ts";
import { ImageSwarm, makeImage, PLATFORM } from "./image-swarm.ts";

const { signal } = new AbortController();
const pinned = (id: string, platform = PLATFORM) => ({
  image: "app",
  imagePin: create(ImagePinSchema, { variants: [{ id, platform, nodeId: "m", taggedMs: 100n }] }),
});
const fetch = (swarm: ImageSwarm, reference: string) =>
  fetchImage(swarm.host("w1"), { reference, image: "app", patienceMs: 0, signal });

test("a node gets only the image of a task that is assigned to it, and only that image's blobs", async () => {
  using swarm = new ImageSwarm();
  const [own, ended, foreign] = [makeImage(), makeImage(), makeImage()];
  for (const image of [own, ended, foreign]) swarm.store("m").images.set(image.id, image);
  swarm.addTask("w1", pinned(own.id));
  swarm.addTask("w1", pinned(ended.id), TaskState.SHUTDOWN);
  swarm.addTask("w2", pinned(foreign.id));
  for (const reference of [ended.id, foreign.id, "docker.io/library/app:latest"]) {
    await assert.rejects(fetch(swarm, reference), /no task on this node uses the image/);
  }
  using wire = await dialManager(swarm.host("w1"), "m");
  await wire.send({ op: "fetch", reference: own.id, platform: PLATFORM, skip: [] });
  const { top } = await wire.receive(fetchResponse);
  await assert.rejects(remoteBlobs(wire, top).open(foreign.layer, 0), /is not part of the task's image/);
  using unasked = await dialManager(swarm.host("w2"), "m");
  await unasked.send({ op: "send", token: "none", top });
  await assert.rejects(unasked.receive(fetchResponse), /no image was requested from this node/);
});

test("another image and a damaged manifest are rejected, and the next node's copy is relayed", async () => {
  using swarm = new ImageSwarm();
  const image = makeImage();
  swarm.addTask("w1", pinned(image.id));
  swarm.store("m").images.set(image.id, makeImage());
  swarm
    .store("w2")
    .images.set(image.id, { ...image, blobs: new Map([...image.blobs, [image.top, Buffer.from("{}")]]) });
  const reasons =
    /on m was rejected: the manifest belongs to another image.*on w2 was rejected: manifest verification failed.*no other node has it/;
  await assert.rejects(fetch(swarm, image.id), reasons);
  swarm.store("w3").images.set(image.id, image);
  await fetch(swarm, image.id);
  assert.deepEqual(swarm.store("w1").taken, { names: [`docker.io/library/app@${image.top}`], layers: [image.layer] });
  await eventually("the offers are released", async () =>
    ["m", "w2", "w3"].every((id) => swarm.store(id).openOffers === 0),
  );
});

test("a tag is never taken from a worker, but from a manager that runs the service", async () => {
  using swarm = new ImageSwarm();
  const [image, name] = [makeImage(), "docker.io/library/app:latest"];
  swarm.addTask("w1", { image: "app" });
  swarm.addTask("w2", { image: "app" }, TaskState.RUNNING, "another service");
  swarm.store("w2").images.set(name, makeImage());
  await assert.rejects(fetch(swarm, name), /no other node has it/);
  swarm.addTask("w2", { image: "app" }, TaskState.RUNNING);
  swarm.store("m").images.set(name, image);
  await assert.rejects(fetch(swarm, name), /no other node has it/);
  swarm.addTask("m", { image: "app" }, TaskState.RUNNING);
  await fetch(swarm, name);
  assert.deepEqual(swarm.store("w1").taken?.names, [name, `docker.io/library/app@${image.top}`]);
});

test("a slow receiver holds the sender back, and a cut transfer resumes where it stopped", async () => {
  using swarm = new ImageSwarm();
  const size = 96 << 20;
  const image = makeImage(size);
  const [receiver, sender] = [swarm.store("w1"), swarm.store("w2")];
  swarm.addTask("w1", pinned(image.id));
  sender.images.set(image.id, image);
  let readAhead = 0;
  receiver.onChunk = async () => {
    receiver.onChunk = async () => {};
    readAhead = await stalledAt(() => sender.bytesRead, 100);
    swarm.cutConnections();
  };
  await fetch(swarm, image.id);
  assert.ok(readAhead > 0 && readAhead < size / 2, `${readAhead} bytes, which the sockets' buffers hold`);
  assert.deepEqual(receiver.taken?.layers, [image.layer]);
});

test("a node's own image runs if the pinned one is for another platform or lost, unless it is another version", async () => {
  using swarm = new ImageSwarm();
  const [wanted, own] = [makeImage().id, makeImage().id];
  const store = swarm.store("w1");
  store.tag = { variants: [{ id: own, platform: PLATFORM }], taggedMs: 50, fromRegistry: false };
  const { find } = store;
  Object.assign(store, { find: async (ref: string) => (ref === own ? find(ref) : undefined) });
  const choose = (platform = PLATFORM, isStrict = false) =>
    pinnedImage(swarm.host("w1"), { image: "app", pin: pinned(wanted, platform).imagePin, isStrict }, signal);
  swarm.addTask("w1", pinned(wanted));
  assert.equal(await choose("linux/s390x"), own);
  assert.equal(await choose(), own);
  await assert.rejects(choose(PLATFORM, true), /No such image: app: no other node has it/);
  store.tag = { ...store.tag, taggedMs: 200 };
  swarm.addTask("w2", pinned(own), TaskState.FAILED);
  await assert.rejects(choose(), /No such image/, "a rollback must not run the version that it undoes");
});

test("a node that stalls its transfers in both directions leaves a turn for the others", async () => {
  using swarm = new ImageSwarm();
  const image = makeImage();
  const onWorker = makeImage();
  swarm.store("m").images.set(image.id, image);
  swarm.store("w2").images.set(onWorker.id, onWorker);
  let started = 0;
  for (const [nodeId, { id }] of [
    ["w2", image],
    ["w3", onWorker],
    ["m", onWorker],
  ] as const) {
    swarm.addTask(nodeId, pinned(id));
    for (let count = 0; count < 8; count++) {
      const wire = await dialManager(swarm.host(nodeId), "m");
      await wire.send({ op: "fetch", reference: id, platform: PLATFORM, skip: [] });
      wire.receive(fetchResponse).then(
        () => started++,
        () => {},
      );
    }
  }
  await eventually("w2 has all the turns that it may have", () => started >= 7);
  swarm.addTask("w1", pinned(image.id));
  await fetch(swarm, image.id);
  assert.equal(started, 7);
});

test("a node cannot make a manager wait", async () => {
  using swarm = new ImageSwarm();
  using wire = await dialManager(swarm.host("w1"), "m");
  await wire.send({ wait: true });
  await assert.rejects(wire.receive(fetchResponse), /unexpected message/);
});
