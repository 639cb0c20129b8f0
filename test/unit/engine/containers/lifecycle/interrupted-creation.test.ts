// @isolated
/** A crash at any disk step of a creation leaves the whole object, or lets the creation be repeated. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { volumeCreate } from "../../../../../src/engine/request-schemas.ts";
import { crashesOf, POWER_LOSS_AT_END } from "../../../../support/disk-steps.ts";
import { request, settle, testHost } from "../../fakes.ts";

test("a volume has its labels and options, or does not exist", async () => {
  await using host = await testHost();
  const wanted = { Name: "data", Labels: { a: "b" }, DriverOpts: { type: "tmpfs", device: "tmpfs" } };
  const create = () => host.engine.volumes.create(volumeCreate(wanted, ""));
  const outcomes = new Set<boolean>();
  for await (const step of crashesOf(host.root, create)) {
    await host.restart();
    const found = await host.engine.volumes.inspect("data").catch(() => undefined);
    outcomes.add(found !== undefined);
    if (step === POWER_LOSS_AT_END) assert.ok(found);
    const { Labels, Options, Status } = found ?? (await create());
    assert.deepEqual(structuredClone([Labels, Options, Status]), [wanted.Labels, wanted.DriverOpts, undefined], step);
  }
  assert.deepEqual([...outcomes], [false, true]);
});

for (const AutoRemove of [false, true]) {
  test(`a container${AutoRemove ? " with --rm" : ""} has its volume and layer, or its name is free`, async () => {
    await using host = await testHost();
    const create = () =>
      host.engine.containers.create(request({ name: "web", host: { AutoRemove, Binds: ["data:/d"] } }));
    const outcomes = new Set<string>();
    for await (const step of crashesOf(host.root, create)) {
      host.runtime.specs.clear();
      await host.restart();
      await settle();
      assert.deepEqual((await host.engine.system.info()).Warnings ?? [], [], step);
      const outcome = await create().then(
        () => "free",
        (error) => error.code,
      );
      outcomes.add(outcome);
      if (step === POWER_LOSS_AT_END && !AutoRemove) assert.equal(outcome, "conflict");
      assert.equal(host.engine.containers.state("web").status, "created", step);
      assert.equal(host.runtime.specs.size, 1, step);
      await assert.rejects(host.engine.volumes.remove("data", false), /in use/, step);
    }
    assert.deepEqual([...outcomes], ["free", "conflict"]);
  });
}
