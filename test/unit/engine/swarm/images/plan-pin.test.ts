import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { MetaSchema, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { pinImage } from "../../../../../src/engine/swarm/images/deploy.ts";
import { newestVariants } from "../../../../../src/engine/swarm/images/plan-pin.ts";
import { containerOf } from "../../../../../src/swarm/specs/image-pin.ts";
import { ImageSwarm, makeImage, PLATFORM } from "./image-swarm.ts";

const [v1, v2] = [makeImage().id, makeImage().id];
const tag = (id: string, fromRegistry = false) => ({
  variants: [{ id, platform: PLATFORM }],
  taggedMs: 1,
  fromRegistry,
});
const pinOf = (spec: ServiceSpec) => containerOf(spec.task)?.imagePin;

async function deploy(swarm: ImageSwarm, before?: ServiceSpec, { source = "auto", forceUpdate = 0n } = {}) {
  const spec = create(ServiceSpecSchema, {
    annotations: { labels: { "skein.image.source": source } },
    task: { forceUpdate, runtime: { case: "container", value: { image: "app" } } },
  });
  const service = before && create(ServiceSchema, { id: "s", spec: before });
  await pinImage(swarm.host("m"), { control: swarm.control, spec, service, isWhole: true, wasLookedUp: false });
  return spec;
}

test("a tag that came from a registry, or that a registry has, is left to the nodes unless the label says otherwise", async () => {
  using swarm = new ImageSwarm();
  const store = swarm.store("m");
  store.tag = tag(v1, true);
  assert.equal(pinOf(await deploy(swarm)), undefined);
  assert.equal(pinOf(await deploy(swarm, undefined, { source: "swarm" }))?.needsTransfer, true);
  store.tag = tag(v1);
  assert.equal(pinOf(await deploy(swarm, undefined, { source: "node" })), undefined);
  store.registry = makeImage().top;
  assert.equal(pinOf(await deploy(swarm)), undefined);
});

test("pushing or untagging a pinned image replaces no task; a forced update returns to the registry", async () => {
  using swarm = new ImageSwarm();
  const store = swarm.store("m");
  store.tag = tag(v1);
  const first = await deploy(swarm);
  assert.equal(pinOf(first)?.variants[0]?.id, v1);
  for (store.tag of [undefined, tag(v1, true)]) assert.deepEqual(await deploy(swarm, first), first);
  assert.equal(pinOf(await deploy(swarm, first, { forceUpdate: 1n })), undefined);
});

test("a service from an earlier version keeps its tasks until its tag is rebuilt", async () => {
  using swarm = new ImageSwarm();
  const store = swarm.store("m");
  const old = await deploy(swarm);
  swarm.addTask("w1", { image: "app" }, TaskState.RUNNING).meta = create(MetaSchema, {
    createdAt: timestampFromMs(2_000),
  });
  Object.assign(store, { tag: tag(v1), createdMs: 1_000 });
  assert.deepEqual(await deploy(swarm, old), old);
  Object.assign(store, { tag: tag(v2), createdMs: 3_000 });
  assert.equal(pinOf(await deploy(swarm, old))?.variants[0]?.id, v2);
});

test("Docker nodes are excluded only if another node lacks the tag and they do not run the service already", async () => {
  using swarm = new ImageSwarm();
  swarm.control.node("w3")?.description?.engine?.plugins.splice(0);
  for (const id of ["m", "w1", "w2"]) swarm.store(id).tag = tag(v1);
  const first = await deploy(swarm);
  assert.equal(pinOf(first)?.needsTransfer, false);
  swarm.store("w2").tag = undefined;
  assert.equal(pinOf(await deploy(swarm))?.needsTransfer, true);
  swarm.addTask("w3", { image: "app" }, TaskState.RUNNING);
  assert.equal(pinOf(await deploy(swarm, first, { forceUpdate: 1n }))?.needsTransfer, false);
});

test("each architecture gets the newest tag, and an absent manager's pin beats an older build", () => {
  const report = (nodeId: string, taggedMs: number, ...platforms: string[]) => ({
    nodeId,
    taggedMs,
    variants: platforms.map((platform) => ({ id: `${nodeId}@${taggedMs}`, platform })),
  });
  const ids = (variants: { id: string }[]) => variants.map(({ id }) => id);
  const current = newestVariants(
    [],
    [report("a", 1, "linux/amd64/v3", "linux/arm64"), report("b", 2, "linux/amd64")],
    new Map(),
  );
  assert.deepEqual(ids(current), ["b@2", "a@1"]);
  assert.deepEqual(
    ids(newestVariants(current, [report("a", 1, "linux/amd64")], new Map())),
    ["b@2"],
    "a dropped its arm64 image",
  );
});
