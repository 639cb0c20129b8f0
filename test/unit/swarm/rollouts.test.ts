/** Rollouts, in the cases that the simulation does not generate. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { eventOf } from "../../../src/engine/swarm/events.ts";
import { containerOf as containerIn } from "../../../src/swarm/specs/image-pin.ts";
import { containerOf, swarmOf } from "./support/changes.ts";
import { container } from "./support/moves.ts";

const DIGEST = `sha256:${"1".repeat(64)}`;

test("a service from Docker or an earlier release has passed if no update is unfinished, which causes no event", async (t) => {
  const world = await swarmOf(t, ["n1"]);
  const { id } = await world.deploy("web", 1, { update: { monitor: { seconds: 60n } } });
  const stored = () => world.control.service(id) ?? assert.fail("no such service");
  assert.equal(stored().rollout?.passed, false);
  await world.store.update((tx) => tx.update("service", { ...stored(), rollout: undefined }));
  const events: unknown[] = [];
  world.control.onChange((change) => void events.push(eventOf(change)));
  await world.run(100);
  assert.equal(stored().rollout?.passed, true);
  assert.deepEqual(events, [undefined]);
});

/** Two replicas, of which a failed release without their secret has taken the first. */
async function afterFailedRelease(t: TestContext) {
  const world = await swarmOf(t, ["n1"]);
  const secret = await world.control.createSecret(
    create(SecretSpecSchema, { annotations: { name: "key" }, data: Buffer.from("content") }),
  );
  const secrets = [{ secretId: secret.id, secretName: "key", target: { case: "file", value: { name: "key" } } }];
  const web = await world.deploy("web", 2, container({ secrets, registryImage: { digest: DIGEST } }));
  const taskIn = (slot: bigint) => world.wanted(web.id).find((task) => task.slot === slot) ?? assert.fail("no task");
  await world.run(5_000);
  await world.update(web, (spec) => {
    Object.assign(containerOf(spec), { image: "broken", secrets: [] });
    Object.assign(spec.annotations?.labels ?? {}, { team: "new" });
  });
  await world.run(1_000);
  await world.end(taskIn(1n).id);
  async function restartSecond() {
    await world.end(taskIn(2n).id);
    await world.run(100);
    return taskIn(2n);
  }
  return { world, secret, restartSecond };
}

test("a kept version has its image by digest, and the service's current labels", async (t) => {
  const task = await (await afterFailedRelease(t)).restartSecond();
  const { image, registryImage } = containerIn(task.spec) ?? {};
  assert.deepEqual([image, registryImage?.digest, registryImage?.exact], ["app", DIGEST, true]);
  assert.equal(task.serviceAnnotations?.labels.team, "new");
});

test("a version whose secret was deleted is not kept", async (t) => {
  const { world, secret, restartSecond } = await afterFailedRelease(t);
  await world.control.removeSecret(secret.id);
  assert.equal(containerIn((await restartSecond()).spec)?.image, "broken");
});
