/** A site's password outlasts a rollback that skips a release, and nothing claims it for a proxy that lacks it. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { proxyProblems } from "../../../../src/cli/deploy/domains.ts";
import { updateWithPasswordFirst } from "../../../../src/swarm/https/password-first.ts";
import { httpsWarnings } from "../../../../src/swarm/https/warnings.ts";
import { withCarriedSettings } from "../../../../src/swarm/manager/deciding/plan/rollouts/carried-settings.ts";
import { rolledBack } from "../../../../src/swarm/manager/deciding/plan/rollouts/rollback-target.ts";
import { restoredSpec } from "../../../../src/swarm/releases/restored-spec.ts";
import { versionOf } from "../../../../src/swarm/store/objects.ts";
import { taskImage } from "../../../../src/diagnostics/rows/image-name.ts";
import { hashes } from "../../../support/https/passwords.ts";
import { httpsWorld, MINUTE_MS } from "./world.ts";

const DOMAINS = "skein.https.3000.domains";
const password = { "skein.https.password": "users" };

test("a rollback target keeps the skipped spec's password, and reopens no domain that it has closed", () => {
  const spec = (labels: Record<string, string>) => create(ServiceSpecSchema, { annotations: { labels } });
  const site = { [DOMAINS]: "a.test,admin.test/x" };
  const cases: [target: Record<string, string>, skipped: Record<string, string>, expected: object][] = [
    [site, { ...site, ...password }, { ...site, ...password }],
    [
      { ...site, "skein.https.password": "former" },
      { ...site, ...password },
      { ...site, ...password },
    ],
    [{ ...site, ...password }, site, { ...site, ...password }],
    [site, { [DOMAINS]: "a.test" }, { [DOMAINS]: "a.test" }],
    [{ ...site, ...password }, {}, {}],
    [site, { [DOMAINS]: "renamed.test", ...password }, { ...site, ...password }],
    [{}, { ...site, ...password }, {}],
  ];
  for (const [target, skipped, expected] of cases) {
    const { annotations } = withCarriedSettings(spec(target), spec(skipped), spec(skipped));
    assert.deepEqual(annotations?.labels, expected, JSON.stringify([target, skipped]));
  }
});

test("the proxy of a node that is down is reported once it misses a change, until it has it", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  await world.secret("users", `ann:${hashes.costliest}\n`);
  const { id } = await world.site("shop", "a.example.com");
  await world.run(MINUTE_MS);
  world.frozen.add("n3");
  await world.setNode("n3", { state: NodeStatus_State.DOWN });
  await world.run(MINUTE_MS);
  assert.deepEqual(proxyProblems(world.status()), []);
  const open = world.control.service(id) ?? assert.fail();
  await world.update(open, (spec) => void Object.assign(spec.annotations?.labels ?? {}, password));
  const locked = world.control.service(id) ?? assert.fail();
  assert.match(httpsWarnings(locked, world.control, open).join(), /node n3 is down; .* the new password/);
  assert.match(httpsWarnings(open, world.control, locked).join(), /has lost its label skein.https.password/);
  for (const _ of ["the same leader", "another"]) {
    await world.run(MINUTE_MS);
    assert.match(proxyProblems(world.status()).join(), /^the proxy on n3 is outdated: the node is down/);
    world.changeLeader();
  }
  world.frozen.delete("n3");
  await world.setNode("n3", { state: NodeStatus_State.READY });
  await world.run(MINUTE_MS);
  assert.deepEqual([proxyProblems(world.status()), new Set(world.files("haproxy.cfg")).size], [[], 1]);
});

test("a site with a password warns of a published port that bypasses it", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  await world.secret("users", `ann:${hashes.costliest}\n`);
  const ports = [3000, 3001].map((port) => ({ targetPort: port, publishedPort: port }));
  const shop = await world.site("shop", "a.example.com", password, { endpoint: { ports } });
  assert.deepEqual(httpsWarnings(shop, world.control), [
    "port 3000 of shop is also published, and needs no password there",
  ]);
});

test("a rollback to a release without the password leaves the site closed", () => {
  const spec = (image: string, labels: Record<string, string>) =>
    create(ServiceSpecSchema, { annotations: { labels }, task: { runtime: { case: "container", value: { image } } } });
  const site = { [DOMAINS]: "a.test" };
  const present = spec("app:2", { ...site, ...password });
  const restored = restoredSpec(create(ServiceSchema, { spec: present }), present, spec("app:1", site));
  assert.deepEqual(restored.annotations?.labels, { ...site, ...password });
});

async function releaseWithPassword(t: TestContext, silentNode?: string) {
  const world = await httpsWorld(t);
  await world.enable();
  await world.secret("users", `ann:${hashes.costliest}\n`);
  const { id } = await world.site("shop", "a.example.com");
  await world.run(MINUTE_MS);
  const stored = () => world.control.service(id) ?? assert.fail();
  /** Whether each proxy asked for the password, at each commit at which the private version had a task. */
  const asked = new Set<boolean>();
  world.store.onCommit(() => {
    if (world.store.view.tasksOfService(id).some((task) => taskImage(task) === "private"))
      for (const map of world.files("passwords.map")) asked.add(map !== "");
  });
  const spec = structuredClone(stored().spec ?? assert.fail());
  Object.assign(spec.annotations?.labels ?? {}, password);
  Object.assign(spec.task?.runtime.value ?? {}, { image: "private" });
  if (silentNode) world.outside.silent.add(silentNode);
  const outcome = updateWithPasswordFirst(world.manager, stored(), versionOf(stored()), spec).then(() => "", String);
  await world.run(MINUTE_MS);
  return { world, stored, asked, outcome: await outcome };
}

test("a version that comes with a password has no task while a proxy lacks it, also in its rollback", async (t) => {
  const { world, stored, asked, outcome } = await releaseWithPassword(t);
  assert.deepEqual([outcome, world.running(stored().id).map(taskImage)], ["", ["private"]]);
  await world.update(stored(), () => {}, true);
  await world.run(MINUTE_MS);
  assert.deepEqual([[...asked], world.running(stored().id).map(taskImage)], [[true], ["app"]]);
});

test("that version is not released while a proxy does not confirm the password", async (t) => {
  const { stored, asked, outcome } = await releaseWithPassword(t, "n2");
  assert.match(outcome, /has its password, but a proxy has not confirmed it/);
  assert.deepEqual([asked.size, stored().spec?.annotations?.labels["skein.https.password"]], [0, "users"]);
});

test("a rollback of the update that added a password keeps it", () => {
  const spec = (labels: Record<string, string>) => create(ServiceSpecSchema, { annotations: { labels } });
  const site = { [DOMAINS]: "a.test" };
  const service = create(ServiceSchema, { spec: spec({ ...site, ...password }), previousSpec: spec(site) });
  assert.deepEqual(rolledBack(service, "", 0).spec?.annotations?.labels, { ...site, ...password });
});
