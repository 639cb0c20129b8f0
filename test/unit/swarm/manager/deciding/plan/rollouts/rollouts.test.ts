/** Rollouts, in the cases that the simulation does not generate. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceProofsSchema, type Service } from "#proto/docker/swarmkit/objects_pb.js";
import {
  Mount_Type,
  PortConfig_PublishMode,
  PortConfigSchema,
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateConfig_FailureAction,
  UpdateConfig_UpdateOrder,
} from "#proto/docker/swarmkit/types_pb.js";
import { skippedVersionWarnings } from "../../../../../../../src/swarm/manager/deciding/plan/rollouts/rollback-target.ts";
import { specVersionKey } from "../../../../../../../src/swarm/manager/deciding/records/revision.ts";
import { taskError } from "../../../../../../../src/swarm/status/service-status.ts";
import { NodeSpec_Availability, SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { eventOf } from "../../../../../../../src/engine/swarm/events.ts";
import { containerOf as containerIn } from "../../../../../../../src/swarm/specs/image-pin.ts";
import { containerOf, swarmOf } from "../../../../support/changes.ts";
import { container } from "../../../../support/moves.ts";
import { CLUSTER } from "../../../../support/world.ts";

const DIGEST = `sha256:${"1".repeat(64)}`;

test("a service from Docker or an earlier release has passed if no update is unfinished, which causes no event", async (t) => {
  const world = await swarmOf(t, ["n1"]);
  const { id } = await world.deploy("web", 1, { update: { monitor: { seconds: 60n } } });
  const stored = () => world.control.service(id) ?? assert.fail("no such service");
  assert.equal(stored().rollout?.passed, false);
  const events: unknown[] = [];
  world.control.onChange((change) => void (change.kind === "service" && events.push(eventOf(change))));
  await world.upgradeFrom((tx) => tx.update("service", { ...stored(), rollout: undefined }));
  await world.run(100);
  assert.equal(stored().rollout?.passed, true);
  assert.deepEqual(events, [undefined, undefined]);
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

const image = (task: { spec?: Parameters<typeof containerIn>[0] }) => containerIn(task.spec)?.image;
const restart = (policy: object) => ({
  restart: { condition: RestartPolicy_RestartCondition.ANY, delay: { seconds: 1n }, ...policy },
});

/** A service of the image "app". Tasks of the image "broken" fail. */
async function serviceOf(t: TestContext, replicas: number, change: object = container({}), historyLimit = 5n) {
  const world = await swarmOf(t, ["n1", "n2"]);
  await world.store.update((tx) => {
    const cluster = tx.get("cluster", CLUSTER);
    assert.ok(cluster?.spec?.orchestration);
    const orchestration = { ...cluster.spec.orchestration, taskHistoryRetentionLimit: historyLimit };
    tx.update("cluster", { ...cluster, spec: { ...cluster.spec, orchestration } });
  });
  const created: (string | undefined)[] = [];
  world.store.onCommit((changes) => {
    for (const { kind, action, object } of changes)
      if (kind === "task" && action === "create") created.push(image(object));
  });
  world.fate = (task) => (image(task) === "broken" ? "fail" : "run");
  const web = await world.deploy("web", replicas, change);
  await world.run(6_000);
  const stored = () => world.control.service(web.id) ?? assert.fail("no such service");
  const inSlot = (slot: bigint) => world.wanted(web.id).find((task) => task.slot === slot) ?? assert.fail("no task");
  return {
    world,
    web,
    stored,
    inSlot,
    created: (name: string) => created.filter((one) => one === name).length,
    running: () => world.running(web.id).map(image).sort(),
    message: () => stored().updateStatus?.message ?? "",
    async deploy(name: string, ms = 20_000, labels = {}) {
      await world.update(web, (spec) => {
        containerOf(spec).image = name;
        Object.assign(spec.annotations?.labels ?? {}, labels);
      });
      await world.run(ms);
    },
    async crash(slot: bigint, ms = 2_000) {
      await world.end(inSlot(slot).id);
      await world.run(ms);
    },
    async store(change: Partial<Service>) {
      await world.upgradeFrom((tx) => tx.update("service", { ...stored(), ...change }));
      await world.run(100);
    },
  };
}

test("a held release names the label, which lets it through", async (t) => {
  const { world, web, deploy, running } = await serviceOf(t, 3);
  const notes = () => world.running(web.id).map(taskError).filter(Boolean);
  await deploy("broken");
  assert.equal(notes().length, 1);
  assert.match(notes()[0] ?? "", /failed its trial.*docker service update --label-add skein.update.trial=false web$/);
  world.fate = (task) => (task.slot === 1n ? "fail" : "run");
  await deploy("broken");
  assert.deepEqual(running(), ["app", "app"]);
  await deploy("broken", 20_000, { "skein.update.trial": "false" });
  assert.deepEqual(notes(), []);
  assert.ok(running().includes("broken"));
});

test("each deploy retries a batch whose restart attempts are used up", async (t) => {
  const { world, deploy, created, running, message } = await serviceOf(
    t,
    2,
    container({}, restart({ maxAttempts: 1n })),
  );
  await deploy("broken");
  await deploy("broken");
  assert.deepEqual([created("broken"), running()], [4, ["app"]]);
  world.fate = () => "run";
  await deploy("broken");
  assert.deepEqual([running(), message()], [["broken", "broken"], "update completed"]);
});

test("a restart that keeps its version leaves the attempt for the new one", async (t) => {
  const { world, deploy, crash, inSlot } = await serviceOf(t, 2, container({}, restart({ maxAttempts: 1n })));
  await deploy("broken");
  world.fate = () => "run";
  await crash(2n);
  assert.equal(image(inSlot(2n)), "app");
  await crash(2n);
  assert.equal(image(inSlot(2n)), "broken");
});

test("the failure of a slot that was already broken counts once the working slots are updated", async (t) => {
  const { world, deploy, crash, running, message } = await serviceOf(t, 3, container({}, restart({})));
  world.fate = (task) => (task.slot === 3n ? "fail" : "run");
  await crash(3n, 5_000);
  await deploy("v2");
  assert.deepEqual(running(), ["v2", "v2"]);
  assert.match(message(), /^update paused/);
});

test("a slot whose crashes are further apart than the trial goes first, and is the batch", async (t) => {
  const { deploy, crash, running, stored } = await serviceOf(t, 2, container({}, restart({})));
  for (const ms of [10_000, 18_000, 10_000]) await crash(2n, ms);
  await deploy("broken");
  assert.deepEqual([running(), stored().rollout?.batch], [["app"], ["2"]]);
});

test("a kept version has its own target port, and stays when that version is deployed again", async (t) => {
  const ports = [{ publishedPort: 8080, targetPort: 80, publishMode: PortConfig_PublishMode.HOST }];
  const { world, web, crash, inSlot } = await serviceOf(t, 2, { ...container({}, restart({})), endpoint: { ports } });
  async function release(image: string, targetPort: number) {
    await world.update(web, (spec) => {
      containerOf(spec).image = image;
      Object.assign(spec.endpoint?.ports[0] ?? {}, { targetPort });
    });
    await world.run(20_000);
  }
  await release("broken", 81);
  for (const _ of [1, 2]) await crash(2n, 70_000);
  const kept = inSlot(2n);
  assert.deepEqual([image(kept), kept.endpoint?.ports[0]?.targetPort], ["app", 80]);
  await release("app", 80);
  assert.equal(inSlot(2n).id, kept.id);
});

test("no version is kept on nodes or ports that its own spec did not allow", async (t) => {
  const ports = [{ publishedPort: 8080, targetPort: 80, publishMode: PortConfig_PublishMode.HOST }];
  const placement = { constraints: ["node.labels.public!=true"] };
  const changes: [string, (spec: NonNullable<Service["spec"]>) => unknown][] = [
    ["app", (spec) => spec.task?.placement?.constraints.push("node.labels.slow!=true")],
    ["broken", (spec) => spec.task?.placement?.constraints.pop()],
    ["broken", (spec) => Object.assign(spec.endpoint?.ports[0] ?? {}, { publishedPort: 8081 })],
    ["broken", (spec) => Object.assign(spec.annotations?.labels ?? {}, { "skein.publish.address": "0.0.0.0" })],
  ];
  for (const [expected, change] of changes) {
    const given = structuredClone({ ...container({}, { ...restart({}), placement }), endpoint: { ports } });
    const { world, web, crash, inSlot } = await serviceOf(t, 2, given);
    await world.update(web, (spec) => {
      containerOf(spec).image = "broken";
      change(spec);
    });
    await world.run(20_000);
    await crash(2n, 10_000);
    assert.equal(image(inSlot(2n)), expected, String(change));
  }
});

test("a rollback that skips a release says so, and reopens no port that the release has closed", async (t) => {
  const LOCAL = { "skein.publish.8080.address": "127.0.0.1" };
  const ADMIN = { "skein.publish.9000.address": "10.0.0.1" };
  const both = ["8080:80", "9000:80"];
  // The ports and labels of the skipped release, the ports of the next one, and the expected ports and labels.
  const cases = [
    [["8080:80"], {}, ["8080:80"], ["8080:80"], {}],
    [[], {}, [], [], {}],
    [[], {}, both, both, ADMIN],
    [both, LOCAL, both, both, { ...ADMIN, ...LOCAL }],
    [["8080:3000", "9000:3000", "7000:70"], {}, [], both, ADMIN],
    [["8081:80"], { "skein.publish.8081.address": "127.0.0.1" }, [], both, ADMIN],
  ] as const;
  const portsOf = (texts: readonly string[]) =>
    texts.map((text) => {
      const [publishedPort = 0, targetPort = 0] = text.split(":").map(Number);
      return create(PortConfigSchema, { publishedPort, targetPort, publishMode: PortConfig_PublishMode.HOST });
    });
  for (const [skippedPorts, skippedLabels, nextPorts, ports, labels] of cases) {
    const given = { ...container({}), annotations: { name: "web", labels: ADMIN }, endpoint: { ports: portsOf(both) } };
    const { world, web, stored } = await serviceOf(t, 1, given);
    async function fail(published: readonly string[], ownLabels: object) {
      await world.update(web, (spec) => {
        Object.assign(containerOf(spec), { image: "broken", env: [`PORTS=${published}`, ...containerOf(spec).env] });
        Object.assign(spec.endpoint ?? {}, { ports: portsOf(published) });
        Object.assign(spec.annotations ?? {}, { labels: ownLabels });
      });
      await world.run(20_000);
    }
    await fail(skippedPorts, skippedLabels);
    await world.update(web, (spec) => Object.assign(spec.mode.value ?? {}, { replicas: 2n }));
    assert.deepEqual([skippedVersionWarnings(stored()), stored().previousSpec?.endpoint?.ports], [[], portsOf(both)]);
    await fail(nextPorts, {});
    const { previousSpec } = stored();
    assert.equal(containerIn(previousSpec?.task)?.image, "app");
    assert.deepEqual([previousSpec?.endpoint?.ports, previousSpec?.annotations?.labels], [portsOf(ports), labels]);
    assert.match(skippedVersionWarnings(stored()).join(), /skips a release that had not passed its trial/);
  }
});

test("the earlier file again needs a new task to pass its trial", async (t) => {
  const { world, deploy, stored } = await serviceOf(t, 3);
  await deploy("broken");
  world.fate = () => "fail";
  await deploy("app");
  assert.deepEqual([stored().rollout?.passed, stored().rollout?.batch], [false, ["1"]]);
});

test("scaling down removes a crashing slot, also while it runs and has a successor", async (t) => {
  const update = { order: UpdateConfig_UpdateOrder.START_FIRST, parallelism: 1n };
  const { world, web, deploy, crash } = await serviceOf(t, 2, { ...container({}, restart({})), update });
  for (const _ of [1, 2]) await crash(1n, 1_500);
  world.startMs = 60_000;
  await deploy("v2", 200);
  assert.equal(world.wanted(web.id).filter(({ slot }) => slot === 1n).length, 2);
  await world.update(web, ({ mode }) => Object.assign(mode.value ?? {}, { replicas: 1n }));
  await world.run(100);
  assert.deepEqual([...new Set(world.wanted(web.id).map(({ slot }) => slot))], [2n]);
});

test("a paused prerequisite is ready once it has passed and runs everywhere", async (t) => {
  const { world, deploy, message } = await serviceOf(t, 1, container({}, restart({})));
  await deploy("broken", 3_000);
  const api = await world.deploy("api", 1, {}, { "skein.after": "web" });
  world.fate = () => "run";
  await world.run(3_000);
  assert.equal(world.running(api.id).length, 0);
  await world.run(10_000);
  assert.match(message(), /^update paused/);
  assert.equal(world.running(api.id).length, 1);
});

for (const limit of [0n, 1n, 5n]) {
  test(`a failed successor is not retried under the condition none, at history limit ${limit}`, async (t) => {
    const update = { order: UpdateConfig_UpdateOrder.START_FIRST, failureAction: UpdateConfig_FailureAction.CONTINUE };
    const none = restart({ condition: RestartPolicy_RestartCondition.NONE });
    const { world, deploy, created } = await serviceOf(t, 2, { ...container({}, none), update }, limit);
    world.fate = () => "reject";
    await deploy("v2");
    world.elect();
    await world.run(20_000);
    assert.equal(created("v2"), 2);
  });

  test(`a slot whose successor was cancelled stays finished, at history limit ${limit}`, async (t) => {
    const onFailure = restart({ condition: RestartPolicy_RestartCondition.ON_FAILURE });
    const change = { ...container({}, onFailure), update: { order: UpdateConfig_UpdateOrder.START_FIRST } };
    const { world, web, deploy, inSlot } = await serviceOf(t, 1, change, limit);
    await deploy("broken");
    await world.end(inSlot(1n).id, TaskState.COMPLETE);
    await world.run(5_000);
    world.elect();
    await world.run(5_000);
    assert.deepEqual(world.wanted(web.id), []);
  });

  test(`restart attempts outlast moves and an election, at history limit ${limit}`, async (t) => {
    const { world, web, crash, inSlot } = await serviceOf(t, 1, container({}, restart({ maxAttempts: 2n })), limit);
    for (const _ of [1, 2]) await crash(1n);
    for (const _ of [1, 2]) {
      const { nodeId } = inSlot(1n);
      await world.setAvailability(nodeId, NodeSpec_Availability.DRAIN);
      await world.run(5_000);
      await world.setAvailability(nodeId, NodeSpec_Availability.ACTIVE);
    }
    world.elect();
    await crash(1n, 5_000);
    assert.deepEqual(world.wanted(web.id), []);
  });
}

test("the record is rebuilt from the proofs of 0.5, which are then cleared", async (t) => {
  const { deploy, stored, store } = await serviceOf(t, 3);
  await deploy("broken");
  const proven = (spec: Service["spec"]) => ({ key: specVersionKey(spec), passed: true });
  const unprovenStarts = [{ key: "k", slot: "1", nodeId: "n1", sources: ["data"], specVersion: 99n }];
  const proofs = create(ServiceProofsSchema, { versions: [proven(stored().previousSpec)], unprovenStarts });
  await store({ rollout: undefined, proofs });
  const { passed, failed, batch, started = [] } = stored().rollout ?? {};
  assert.deepEqual([passed, failed, batch, stored().proofs], [false, true, ["1"], undefined]);
  assert.deepEqual(
    started.map(({ source, nodeId }) => [source, nodeId]),
    [["data", "n1"]],
  );

  await store({ proofs: create(ServiceProofsSchema, { versions: [proven(stored().spec)] }) });
  assert.deepEqual([stored().rollout?.passed, stored().rollout?.batch], [true, []]);
});

test("after 0.4, the updated slots are the batch, and the release may have started on all data", async (t) => {
  const mounts = [{ type: Mount_Type.VOLUME, source: "data{{.Task.Slot}}", target: "/data" }];
  const { world, web, deploy, stored, store, crash, inSlot } = await serviceOf(t, 2, container({ mounts }));
  await deploy("broken");
  const [updated = ""] = stored().rollout?.batch ?? [];
  await world.store.update((tx) => {
    for (const task of tx.tasksOfService(web.id)) tx.update("task", { ...task, displaces: undefined });
  });
  const { rollout } = stored();
  await store({ rollout: rollout && { ...rollout, specVersion: 1n, passed: true, batch: [], started: [] } });
  assert.deepEqual([stored().rollout?.passed, stored().rollout?.batch], [false, [updated]]);
  const other = updated === "1" ? 2n : 1n;
  await crash(other);
  assert.equal(image(inSlot(other)), "broken");
});
