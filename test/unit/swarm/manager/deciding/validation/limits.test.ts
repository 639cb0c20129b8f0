/** The limits on a service's replicas and spec. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { limitProblem } from "../../../../../../src/swarm/manager/deciding/validation/limits.ts";
import { versionOf } from "../../../../../../src/swarm/store/objects.ts";
import { swarmOf } from "../../../support/changes.ts";

const replicated = (replicas: number, bytes = 0) =>
  create(ServiceSpecSchema, {
    annotations: { labels: { filler: "x".repeat(bytes) } },
    mode: { case: "replicated", value: { replicas: BigInt(replicas) } },
  });
const job = (maxConcurrent: bigint, totalCompletions: bigint) =>
  create(ServiceSpecSchema, { mode: { case: "replicatedJob", value: { maxConcurrent, totalCompletions } } });

test("a mistyped count is refused by a creation, an update and a preview, and nothing changes", async (t) => {
  const world = await swarmOf(t, ["n1"]);
  const refusal = /5001 replicas are too many.*at most 5000$/;
  await assert.rejects(world.deploy("big", 5001), refusal);
  const web = await world.deploy("web", 2);
  const { mode } = replicated(5001);
  await assert.rejects(
    world.update(web, (spec) => Object.assign(spec, { mode })),
    refusal,
  );
  const stored = world.control.service(web.id) ?? assert.fail();
  const spec = { ...(stored.spec ?? assert.fail()), mode };
  assert.throws(() => world.control.previewService(web.id, versionOf(stored), spec, false), refusal);
  assert.equal(world.control.tasks().length, 2);
});

test("the limit grows with the nodes, shrinks with the spec, and counts only a job's concurrent tasks", () => {
  const isAllowed = (spec: ReturnType<typeof job>, nodes = 1) => limitProblem(spec, undefined, nodes) === undefined;
  assert.deepEqual([isAllowed(replicated(5000)), isAllowed(replicated(30_000), 1000)], [true, true]);
  assert.equal(isAllowed(replicated(30_000), 100), false);
  assert.deepEqual([isAllowed(replicated(100, 500_000)), isAllowed(replicated(200, 500_000))], [true, false]);
  assert.match(limitProblem(replicated(1, 2 ** 20), undefined, 1) ?? "", /the limit is 1 MiB/);
  const jobs = [job(10n, 10n ** 6n), job(10n ** 6n, 10n), job(0n, 10n ** 6n), job(2n ** 63n, 2n ** 63n)];
  assert.deepEqual(
    jobs.map((spec) => isAllowed(spec)),
    [true, true, false, false],
  );
});

test("a service that is above a limit already can be updated and reduced, but not enlarged", () => {
  const isAllowed = [8000, 7000, 8001].map((count) => !limitProblem(replicated(count, 9), replicated(8000), 1));
  assert.deepEqual(isAllowed, [true, true, false]);
  assert.equal(limitProblem(replicated(0, 2 ** 21), replicated(1, 2 ** 21), 1), undefined);
  assert.ok(limitProblem(replicated(1000, 500_000), replicated(1000), 1));
});
