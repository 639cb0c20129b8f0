/** Which image a tag means when a registry refuses or is down, and when clocks differ. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ContainerSpecSchema, type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { inheritCredentials } from "../../../../../src/engine/swarm/images/credentials.ts";
import { pinImage } from "../../../../../src/engine/swarm/images/deploy.ts";
import { deployedImage, isOldBuild, pinnedImage } from "../../../../../src/engine/swarm/images/pinned.ts";
import { ensureImage, type PeerImages } from "../../../../../src/engine/swarm/task-image.ts";
import type { Images } from "../../../../../src/engine/types.ts";
import { containerOf } from "../../../../../src/swarm/specs/image-pin.ts";
import { canonicalTaskSpec } from "../../../../../src/swarm/manager/deciding/records/canonical-spec.ts";
import { ImageSwarm, makeImage, PLATFORM } from "./image-swarm.ts";

const APP = "registry.test/app";
const HOUR_MS = 3_600_000;
const [v1, v2, experiment] = [makeImage(), makeImage(), makeImage()];
const built = ({ id }: typeof v1, taggedMs: number) => ({
  variants: [{ id, platform: PLATFORM }],
  taggedMs,
  fromRegistry: false,
});
const pulled = (image: typeof v1, at: number) => ({ ...built(image, at), fromRegistry: true, digests: [image.top] });
const byDigest = ({ top }: typeof v1) => `${APP}@${top}`;
const container = (spec: ServiceSpec) => containerOf(spec.task) ?? assert.fail("no container");
const chosen = (spec: ServiceSpec) =>
  container(spec).imagePin?.variants[0]?.id ?? container(spec).registryImage?.digest;
const registryAuth = btoa(JSON.stringify({ username: "anna", password: "secret" }));

const specOf = (image: string, forceUpdate = 0n, source = "auto") =>
  create(ServiceSpecSchema, {
    annotations: { labels: { "skein.image.source": source } },
    task: { forceUpdate, runtime: { case: "container", value: { image, pullOptions: { registryAuth } } } },
  });

async function deploy(
  swarm: ImageSwarm,
  before?: ServiceSpec,
  { spec = specOf(APP), wasLookedUp = true, on = "m", warns = /^/ } = {},
) {
  const service = before && create(ServiceSchema, { id: "s", spec: before });
  const warnings = await pinImage(swarm.host(on), {
    control: swarm.control,
    spec,
    service,
    isWhole: true,
    wasLookedUp,
  });
  assert.match(warnings.join("\n"), warns);
  return spec;
}

/** What a task on the node runs. Pulls are refused, unless there is a list to record them in. */
function start(swarm: ImageSwarm, nodeId: string, spec: ServiceSpec, pulls?: string[]) {
  const host = swarm.host(nodeId);
  swarm.addTask(nodeId, container(spec));
  const images = {
    has: async (name: string) => (await host.store.tagged(name)) !== undefined,
    async *pull(name: string) {
      if (!pulls) throw new Error("denied");
      yield pulls.push(name);
    },
  } as unknown as Images;
  const peerImages: PeerImages = {
    pinned: (request, signal) => pinnedImage(host, request, signal),
    deployed: (request, signal) => deployedImage(host, request, signal),
    isOldBuild: (image, last) => isOldBuild(host, image, last),
    fetch: () => assert.fail("a tag was fetched"),
  };
  return ensureImage({ ...host, images, peerImages }, container(spec), {}, new AbortController().signal);
}

test("after the client's lookup was refused, the stored credentials resolve the tag", async () => {
  using swarm = new ImageSwarm();
  const store = Object.assign(swarm.store("m"), { tag: built(experiment, 1), registry: v2.top });
  const spec = await deploy(swarm, specOf(byDigest(v1)));
  assert.deepEqual(store.lookups, ["anna"]);
  const pulls: string[] = [];
  assert.equal(await start(swarm, "m", spec, pulls), byDigest(v2));
  assert.deepEqual(pulls, [byDigest(v2)]);
});

test("stored credentials are withheld from another registry, and return with their own", () => {
  let before = container(specOf(APP));
  const used = [`${APP}2:v2`, "registry.test:5000/app", "app", APP].map((image) => {
    const next = create(ContainerSpecSchema, { image });
    const warnings = inheritCredentials(next, before);
    before = next;
    return [next.pullOptions?.registryAuth, warnings.length];
  });
  assert.deepEqual(used, [
    [registryAuth, 0],
    ["", 1],
    ["", 0],
    [registryAuth, 0],
  ]);
});

test("during an outage, neither a build nor an older pull replaces a registry's image, unless the label says so", async () => {
  using swarm = new ImageSwarm();
  const [store, worker] = [swarm.store("m"), swarm.store("w1")];
  swarm.addTask("w1", { image: APP }, TaskState.RUNNING);
  worker.tag = pulled(v2, 500);
  worker.pulled.set(byDigest(v2), worker.tag);
  for (const [before, recorded] of [
    [specOf(byDigest(v2)), v2.top],
    [specOf(APP), ""],
  ] as const) {
    for (store.tag of [built(experiment, 1), built(experiment, 900), pulled(v1, 1)]) {
      const kept = recorded ? /run the service's current image/ : /^$/;
      const warns = store.tag.fromRegistry ? kept : /on m is not deployed/;
      const first = await deploy(swarm, before, { spec: specOf(APP, 1n), warns });
      assert.equal(chosen(first), recorded);
      assert.equal(chosen(await deploy(swarm, first, { spec: specOf(APP, 2n) })), recorded);
      assert.equal(chosen(await deploy(swarm, first, { spec: specOf(APP, 1n, "swarm") })), store.tag.variants[0]?.id);
      assert.equal(chosen(await deploy(swarm, first, { spec: specOf(APP, 1n, "node") })), undefined);
    }
    store.tag = pulled(v1, 900);
    assert.equal(chosen(await deploy(swarm, before)), v1.top, "a later pull is a release");
  }
});

test("another tag of the service's repository is a build only if it is new or the registry lacks it", async () => {
  using swarm = new ImageSwarm();
  const store = swarm.store("m");
  store.tag = pulled(v1, 500);
  const first = await deploy(swarm);
  const next = (before: ServiceSpec) => deploy(swarm, before, { spec: specOf(`${APP}:next`) });
  store.tag = built(experiment, 900);
  assert.equal(chosen(await next(first)), experiment.id);
  store.tag = built(experiment, 1);
  assert.equal(container(await next(await next(first))).imagePin, undefined);
  store.registry = new Error(`manifest for ${APP}:next not found`);
  assert.equal(chosen(await next(first)), experiment.id);
});

/** A service from a registry is updated to another tag, which no node can resolve and the manager has an old build of. */
async function unresolvedTag(swarm: ImageSwarm) {
  swarm.store("m").tag = pulled(v1, 500);
  const first = await deploy(swarm);
  swarm.store("m").tag = built(experiment, 1);
  return await deploy(swarm, first, { spec: specOf(`${APP}:next`), warns: /on m is not deployed/ });
}

test("no node runs its old build of a tag that cannot be pulled", async () => {
  using swarm = new ImageSwarm();
  const spec = await unresolvedTag(swarm);
  for (const id of ["m", "w1"]) {
    const store = swarm.store(id);
    store.tag = built(experiment, 1);
    await assert.rejects(start(swarm, id, spec), /No such image: .*:next: .* old build/);
    const pulls: string[] = [];
    await start(swarm, id, spec, pulls);
    assert.deepEqual(pulls, [`${APP}:next`]);
    // A copy that was pulled earlier, or loaded by hand during the outage.
    for (store.tag of [pulled(v2, 1), built(v2, 900)]) assert.equal(await start(swarm, id, spec), undefined);
  }
  swarm.store("w1").tag = built(experiment, 1);
  Object.assign(container(spec).registryImage ?? {}, { times: { removed: 500n } });
  assert.equal(await start(swarm, "w1", spec), undefined, "no manager can date the release");
});

test("once a node has pulled a tag that the manager could not resolve, a new build does not replace it", async () => {
  using swarm = new ImageSwarm();
  const spec = await unresolvedTag(swarm);
  swarm.addTask("w1", container(spec), TaskState.RUNNING);
  swarm.store("w1").tag = pulled(v2, 600);
  swarm.store("m").tag = built(experiment, 900);
  const next = await deploy(swarm, spec, { spec: specOf(`${APP}:next`, 1n), warns: /on m is not deployed/ });
  assert.equal(chosen(next), "");
});

test("a worker's digest or image ID is recorded only if a manager's copy confirms it", async () => {
  using swarm = new ImageSwarm();
  swarm.addTask("w1", { image: APP }, TaskState.RUNNING);
  swarm.store("w1").tag = pulled(v2, 500);
  swarm.store("w1").pulled.set(byDigest(v1), pulled(experiment, 500));
  const recorded = async (before: string) => {
    const { registryImage } = container(await deploy(swarm, specOf(before), { spec: specOf(APP, 1n) }));
    return [registryImage?.digest, registryImage?.id];
  };
  assert.deepEqual(await recorded(APP), ["", ""]);
  assert.deepEqual(await recorded(byDigest(v1)), [v1.top, ""]);
  swarm.store("m").tag = pulled(v2, 1);
  assert.deepEqual(await recorded(APP), [v2.top, v2.id]);
});

test("a release that was pulled on the manager rolls out with the next deploy, and rolls back", async () => {
  using swarm = new ImageSwarm();
  const store = swarm.store("m");
  store.tag = pulled(v1, 100);
  const first = await deploy(swarm);
  store.tag = pulled(v1, 200);
  assert.deepEqual(await deploy(swarm, first), first);
  store.tag = pulled(v2, 300);
  assert.equal(await start(swarm, "m", first), byDigest(v1));
  swarm.store("w1").tag = pulled(v1, 150);
  for (const wasLookedUp of [true, false]) {
    assert.equal(await start(swarm, "w1", await deploy(swarm, first, { wasLookedUp })), byDigest(v2));
  }
  swarm.store("w1").tag = pulled(v2, 400);
  swarm.store("w1").pulled.set(byDigest(v2), pulled(v2, 400));
  assert.equal(await start(swarm, "w1", first), byDigest(v1));
});

test("an unresolved tag follows the registry at each start, and an outage never takes a node back", async () => {
  using swarm = new ImageSwarm();
  const [store, worker] = [swarm.store("m"), swarm.store("w1")];
  store.registry = v1.top;
  const spec = await deploy(swarm, undefined, { wasLookedUp: false });
  store.registry = v2.top;
  assert.deepEqual(await deploy(swarm, spec, { wasLookedUp: false }), spec);
  const pulls: string[] = [];
  assert.equal(await start(swarm, "w1", spec, pulls), undefined);
  assert.deepEqual(pulls, [APP]);
  worker.tag = pulled(v2, HOUR_MS);
  assert.equal(await start(swarm, "w1", spec), v2.id);
  Object.assign(worker, { find: async () => undefined });
  for (worker.tag of [pulled(v2, 1), built(experiment, HOUR_MS)]) {
    await assert.rejects(start(swarm, "w1", spec), new RegExp(`No such image: ${APP}:latest@${v1.top}: .+`));
  }
  swarm.store("w2").images.set(byDigest(v1), v1);
  assert.equal(await start(swarm, "w1", spec), byDigest(v1));
});

test("workers that were all loaded by hand need no route to the registry", async () => {
  using swarm = new ImageSwarm();
  swarm.store("m").registry = v2.top;
  for (const id of ["w1", "w2", "w3"]) swarm.store(id).tag = built(v1, 1);
  assert.equal(await start(swarm, "w1", await deploy(swarm, undefined, { wasLookedUp: false })), undefined);
});

test("deploying the same image at another time describes the same tasks", async () => {
  using swarm = new ImageSwarm();
  const work = async (tag: ReturnType<typeof built>) => {
    swarm.store("m").tag = tag;
    const { mode, task } = await deploy(swarm);
    return task && canonicalTaskSpec(task, mode);
  };
  for (const tag of [built, pulled]) {
    assert.deepEqual(await work(tag(v1, 1)), await work(tag(v1, 2)));
    assert.notDeepEqual(await work(tag(v1, 1)), await work(tag(v2, 1)));
  }
});

for (const skewMs of [-HOUR_MS, HOUR_MS]) {
  test(`the latest build wins against a clock that is ${skewMs < 0 ? "behind" : "ahead"}`, async () => {
    using swarm = new ImageSwarm();
    Object.assign(swarm.control.node("w3") ?? {}, { managerStatus: {} });
    const builder = Object.assign(swarm.store("w3"), { skewMs });
    builder.tag = built(v1, 500 + skewMs);
    const spec = await deploy(swarm, undefined, { on: "w3" });
    builder.tag = undefined;
    for (const [at, winner] of [
      [400, v1],
      [600, v2],
    ] as const) {
      Object.assign(swarm.store("w1"), { skewMs: -skewMs, tag: built(v2, at - skewMs) });
      assert.equal(await start(swarm, "w1", spec), winner.id, "on a worker");
      swarm.store("m").tag = built(v2, at);
      assert.equal(chosen(await deploy(swarm, spec)), winner.id, "among managers");
    }
  });
}
