/** A stack's plan, lock, history and rollback: the clients' modules, over HTTP, against the real control loops. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NetworkSpecSchema, SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { listenUnix } from "../../../../src/api/http/listen.ts";
import { Router } from "../../../../src/api/http/router.ts";
import { createHttpServer } from "../../../../src/api/http/server.ts";
import { allSwarmRoutes } from "../../../../src/api/swarm/index.ts";
import { call } from "../../../../src/base/engine-client.ts";
import { str, struct } from "../../../../src/base/go-json.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { DeployLock, type NewRelease } from "../../../../src/base/stacks/deploy-lock.ts";
import { isPlanCurrent, planStack, recordStack } from "../../../../src/base/stacks/plan.ts";
import { replayPlan } from "../../../../src/base/stacks/replay.ts";
import { callStack, listReleases, loadStack, previewRollback } from "../../../../src/base/stacks/running.ts";
import { type RollbackChoice, releaseResultText } from "../../../../src/base/stacks/types.ts";
import { stoppedScheduleFindings } from "../../../../src/diagnostics/health/job-findings.ts";
import { taskImage } from "../../../../src/diagnostics/rows/image-name.ts";
import { usesOf } from "../../../../src/engine/swarm/images/uses.ts";
import { proxyNetworkSpec } from "../../../../src/swarm/https/proxy-spec.ts";
import { domainClaims } from "../../../../src/swarm/https/sites.ts";
import { retainedSpecs } from "../../../../src/swarm/releases/records.ts";
import { serviceActivity } from "../../../../src/swarm/status/service-activity.ts";
import { versionOf } from "../../../../src/swarm/store/objects.ts";
import { hashes } from "../../../support/https/passwords.ts";
import { containerOf, swarmOf } from "../support/changes.ts";

const stackLabel = { "com.docker.stack.namespace": "shop" };
const DAY_MS = 24 * 3_600_000;

interface Definition {
  readonly image: string;
  readonly replicas?: number;
  readonly isJob?: boolean;
  readonly runsOnce?: boolean;
  readonly volume?: string;
  readonly path?: string;
  readonly mounts?: readonly object[];
  readonly port?: number;
  readonly env?: string;
  readonly usesSecret?: boolean;
  readonly labels?: object;
  readonly networks?: readonly string[];
}
const variablesOf = ({ spec }: Task) => (spec?.runtime.case === "container" ? spec.runtime.value.env : []);
type Definitions = Record<string, Definition>;

function specOf(key: string, definition: Definition, secretId: string) {
  const {
    image,
    replicas = 1,
    isJob,
    volume,
    path = "/data",
    port,
    env,
    usesSecret,
    labels,
    networks = [],
  } = definition;
  return {
    Name: `shop_${key}`,
    Labels: { ...stackLabel, ...labels },
    Mode: isJob ? { ReplicatedJob: {} } : { Replicated: { Replicas: replicas } },
    EndpointSpec: { Ports: port ? [{ TargetPort: 80, PublishedPort: port, PublishMode: "ingress" }] : [] },
    TaskTemplate: {
      Networks: networks.map((Target) => ({ Target })),
      ...((isJob || definition.runsOnce) && { RestartPolicy: { Condition: "none" } }),
      ContainerSpec: {
        Image: image,
        Env: env ? [env] : [],
        Mounts: volume ? [{ Type: "volume", Source: volume, Target: path }] : (definition.mounts ?? []),
        Secrets: usesSecret ? [{ SecretID: secretId, SecretName: "shop_key", File: { Name: "key" } }] : [],
      },
    },
  };
}

async function swarm(t: TestContext) {
  const world = await swarmOf(t, ["n1", "n2"], async () => {});
  const { control, clock } = world;
  const fates = { "app:broken": "fail", "migrate:broken": "fail", "migrate:1": "complete" } as const;
  world.fate = (task) => Object.entries(fates).find(([image]) => image === taskImage(task))?.[1] ?? "run";
  const { fate } = world;
  world.fate = (task) => (variablesOf(task).includes("TYPO=1") ? "fail" : fate(task));
  const goneImages = new Set<string>();
  const node = {
    local: () => ({ state: "active", isManager: true }),
    control: () => control,
    onChange: () => () => {},
  };
  const routes = allSwarmRoutes({
    node: () => node as never,
    interfaces: () => [],
    pinImage: async () => [],
    hasImage: async (_, { image }) => !goneImages.has(image),
    localNetwork: () => undefined,
    tracer: () => Promise.reject(new Error("no tracer")),
    clock,
  });
  const directory = mkdtempSync(join(tmpdir(), "releases-"));
  const target = { kind: "unix", path: join(directory, "api") } as const;
  const server = createHttpServer({ router: new Router().add(routes), log: nullLogger, headers: () => ({}) });
  await listenUnix(server as never, target.path);
  t.after(() => {
    server.close();
    rmSync(directory, { recursive: true });
  });

  /** Sends the requests of `docker stack deploy` in its order. */
  const plan = async (services: Definitions, secret = "", removed: string[] = []) => {
    const recorded = await recordStack(
      target,
      await loadStack(target, "shop"),
      async (engine) => {
        const send = (method: "GET" | "POST", path: string, body?: unknown) =>
          engine({ method, path, url: path, body });
        if (secret) await send("POST", "/secrets/create", { Name: "shop_key", Labels: stackLabel, Data: btoa(secret) });
        const listed: { ID: string; Spec: { Name: string } }[] = JSON.parse((await send("GET", "/secrets")).body);
        const id = listed.find(({ Spec }) => Spec.Name === "shop_key")?.ID ?? "";
        for (const [key, definition] of Object.entries(services))
          await send("POST", "/services/create", specOf(key, definition, id));
        return [];
      },
      removed,
    );
    return await planStack(target, recorded);
  };
  const named = (key: string) => control.named("service", `shop_${key}`) ?? assert.fail(`no service ${key}`);
  const choose = (choice: Partial<RollbackChoice>) => ({ services: [], excluded: [], ...choice });
  return Object.assign(world, {
    target,
    goneImages,
    plan,
    named,
    images: (key: string) => world.running(named(key).id).map(taskImage),
    /** Leaves the result to the managers, as the console does. */
    async release(services: Definitions, secret = "", stopped: NewRelease["stopped"] = [], removed: string[] = []) {
      {
        await using lock = new DeployLock(target, "shop", "ann", "deploy");
        assert.equal(await lock.tryLock(), undefined);
        const planned = await plan(services, secret, removed);
        await lock.release({ commit: "abc", changed: planned.order, awaited: planned.order, stopped }, async () => {
          for (const { name } of stopped) await control.stopService(control.named("service", name)?.id ?? "");
          await replayPlan(target, planned, {});
        });
      }
      await world.run(60_000);
    },
    preview: (choice: Partial<RollbackChoice> = {}) => previewRollback(target, "shop", choose(choice)),
    async rollBack(choice: Partial<RollbackChoice> = {}) {
      const preview = await previewRollback(target, "shop", choose(choice));
      let awaited: readonly string[];
      {
        await using lock = new DeployLock(target, "shop", "bob", "rollback");
        assert.equal(await lock.tryLock(), undefined);
        awaited = (await lock.rollBack(choose(choice), preview.fingerprint))?.awaited ?? assert.fail();
      }
      await world.run(60_000);
      return { ...preview, awaited };
    },
    history: async () =>
      (await listReleases(target, "shop")).releases.map((it) => `${it.number} ${releaseResultText(it)}`).reverse(),
  });
}

test("a plan finds what the managers would refuse, and an order that they accept", async (t) => {
  const world = await swarm(t);
  const image = "app:1";
  await assert.rejects(
    world.plan({ a: { image, port: 80 }, b: { image, port: 80 } }, "key"),
    /service shop_b: port '80' is already in use by service 'shop_a' as/,
  );
  const waitsFor = (other: string) => ({ image, labels: { "skein.after": other } });
  await assert.rejects(world.plan({ a: waitsFor("b"), b: waitsFor("a") }), /forms a cycle/);
  assert.deepEqual([world.control.services(), world.control.secrets()], [[], []]);

  await world.release({ a: { image }, b: { ...waitsFor("a"), port: 80 } });
  await assert.rejects(world.plan({ c: { image, port: 80 } }), /in use by service 'shop_b'/);
  assert.deepEqual((await world.plan({ a: waitsFor("b"), b: { image } })).order, ["shop_b", "shop_a"]);
});

test("a plan names the stack that owns a secret whose content it would replace", async (t) => {
  const world = await swarm(t);
  const annotations = { name: "shop_key", labels: { "com.docker.stack.namespace": "api" } };
  await world.control.createSecret(create(SecretSpecSchema, { annotations, data: Buffer.from("theirs") }));
  await assert.rejects(world.plan({ a: { image: "app:1" } }, "ours"), /secret shop_key belongs to the stack api/);
});

test("a plan is outdated by a change of a service, and its replay does not undo that", async (t) => {
  const world = await swarm(t);
  await world.release({ web: { image: "app:1" } });
  const plan = await world.plan({ web: { image: "app:2" } });
  assert.ok(await isPlanCurrent(world.target, plan));
  await world.update(world.named("web"), (spec) => containerOf(spec).env.push("FIX=1"));
  assert.ok(!(await isPlanCurrent(world.target, plan)));
  await assert.rejects(replayPlan(world.target, plan, {}), /shop_web has changed since/);
});

test("one client has the lock; a killed one loses it within a minute, and a waiting one to a rollback", async (t) => {
  const world = await swarm(t);
  const lockAs = (user: string, action: "deploy" | "rollback") => new DeployLock(world.target, "shop", user, action);
  const body = { id: "killed", user: "ann", action: "deploy", step: "take" };
  await callStack(world.target, "shop", { method: "POST", path: "lock", body });
  await using deploy = lockAs("bob", "deploy");
  await using rollback = lockAs("cy", "rollback");
  await using third = lockAs("di", "deploy");
  await world.run(30_000);
  assert.equal((await deploy.tryLock())?.user, "ann");
  await world.run(25_000);
  assert.equal(await deploy.tryLock(), undefined);
  assert.equal((await rollback.tryLock())?.user, "bob");

  await deploy.release({ commit: "", changed: [], awaited: [], stopped: [] }, async () => {});
  await deploy.beginWaiting();
  assert.equal(await rollback.tryLock("probe"), undefined);
  assert.equal((await third.tryLock())?.user, "bob");
  assert.equal(await rollback.tryLock(), undefined);
  await assert.rejects(deploy.finish("ready"), /a rollback by cy has taken over shop/);
  await deploy.unlock();
  assert.equal((await third.tryLock())?.user, "cy");
});

test("rollbacks walk back through the good releases, and keep the size and the set of services", async (t) => {
  const world = await swarm(t);
  await world.deploy("shop_web", 1, {}, stackLabel);
  await world.release({ web: { image: "app:2" }, old: { image: "app:2" } });
  await world.release({ web: { image: "app:broken" } });
  await world.release({ web: { image: "app:4" } });
  await world.control.removeService(world.named("old").id);
  await world.release({ web: { image: "app:5", replicas: 2 }, added: { image: "app:5" } });

  assert.deepEqual((await world.preview()).undecided, [
    { name: "shop_added", changes: [], obstacle: "it is not part of release 4" },
  ]);
  await assert.rejects(world.rollBack(), /name or exclude shop_added/);
  const excluded = ["added"];
  await world.rollBack({ services: ["web"] });
  assert.deepEqual(world.images("web"), ["app:4", "app:4"]);
  assert.deepEqual((await world.rollBack({ excluded })).missing, ["shop_old"]);
  assert.deepEqual([world.images("web"), world.images("added")], [["app:2", "app:2"], ["app:5"]]);
  assert.equal(world.control.services().length, 2);
  assert.deepEqual(await world.history(), [
    "1 ready",
    "2 ready",
    "3 failed, rolled back",
    "4 ready, rolled back",
    "5 ready, rolled back",
    "6 ready, rollback to 4 without shop_added, rolled back",
    "7 ready, rollback to 2 without shop_added",
  ]);
  assert.equal((await world.preview()).target.number, 1);
  await assert.rejects(world.preview({ release: 8 }), /shop has no release 8/);
  await assert.rejects(world.preview({ services: ["wbe"] }), /has no service wbe/);
  await assert.rejects(world.preview({ release: 2, services: ["added"] }), /not part of release 2/);
});

test("a database must be named or excluded, and a pinned application goes back with its present mounts", async (t) => {
  const world = await swarm(t);
  const stack = (version: number, volume: string): Definitions => ({
    db: { image: `postgres:${version}`, volume: "db" },
    dump: { image: `postgres:${version}`, isJob: true, labels: { "skein.schedule": "manual" } },
    psql: { image: `postgres:${version}`, replicas: 0 },
    watcher: { image: `postgres:${version}`, labels: { "skein.after": "db" } },
    queue: { image: "redis:7", volume: "queue", env: `LIMIT=${version}` },
    app: { image: `app:${version}`, volume },
    worker: { image: `app:${version}` },
  });
  await world.release(stack(1, "first"));
  await world.release(stack(2, "second"));
  const release = 1;
  assert.deepEqual((await world.preview({ release })).undecided, [
    { name: "shop_db", changes: ["the image postgres:1"] },
    { name: "shop_queue", changes: ["its earlier settings"] },
    { name: "shop_dump", changes: ["the image postgres:1"], isJob: true },
  ]);
  await assert.rejects(world.rollBack({ release }), /name or exclude shop_db/);
  const { services } = await world.rollBack({ release, excluded: ["db", "queue", "dump"] });
  assert.deepEqual(
    services.map(({ name }) => name),
    ["shop_app", "shop_psql", "shop_watcher", "shop_worker"],
  );
  assert.partialDeepStrictEqual(containerOf(world.named("app").spec as never), {
    image: "app:1",
    mounts: [{ source: "second" }],
  });
  assert.deepEqual(world.images("db"), ["postgres:2"]);
  await world.rollBack({ release, services: ["db"] });
  assert.deepEqual(world.images("db"), ["postgres:1"]);
});

test("after a failed migration, a rollback starts what the deploy has stopped, and waits for no job", async (t) => {
  const world = await swarm(t);
  const labels = { "skein.after": "migrate" };
  const stack = (version: number, job: string): Definitions => ({
    migrate: { image: `migrate:${job}`, isJob: true },
    web: { image: `app:${version}`, labels },
    idle: { image: "app:1" },
  });
  await world.release(stack(1, "1"));
  await world.release(stack(2, "1"));
  await world.control.stopService(world.named("idle").id);
  await world.release(stack(3, "hangs"), "", [{ name: "shop_web", jobs: ["shop_migrate"] }]);
  await assert.rejects(world.preview({ release: 1 }), /shop_migrate has not ended.*skein job stop shop_migrate/);
  await world.release(stack(3, "broken"), "", [{ name: "shop_web", jobs: ["shop_migrate"] }]);
  assert.deepEqual(world.images("web"), []);

  const { jobStatus } = world.named("migrate");
  const plan = await world.rollBack({ release: 1 });
  assert.deepEqual([plan.started, plan.jobsSince], [["shop_web"], ["shop_migrate"]]);
  assert.deepEqual([world.images("web"), world.images("idle")], [["app:1"], []]);
  assert.deepEqual(world.named("migrate").jobStatus, jobStatus);
  assert.equal((await world.history()).at(-1), "5 ready, rollback to 1");
});

for (const isJob of [true, false]) {
  test(`a later release's migration does not run once its database is repaired, as a ${isJob ? "job" : "service"}`, async (t) => {
    const world = await swarm(t);
    const stack = (version: number, env: string): Definitions => ({
      db: { image: "postgres:1", volume: "db", env },
      migrate: { image: "migrate:1", env: `V=${version}`, isJob, runsOnce: true, labels: { "skein.after": "db" } },
      web: { image: `app:${version}`, labels: { "skein.after": "migrate" } },
    });
    const migrations = () =>
      new Set(
        world.control
          .tasks()
          .filter(({ serviceId, nodeId }) => serviceId === world.named("migrate").id && nodeId !== "")
          .flatMap(variablesOf),
      );
    await world.release(stack(1, "GOOD=1"));
    await world.release(stack(2, "TYPO=1"));
    const { undecided, cancelled, jobsSince } = await world.preview();
    assert.deepEqual([undecided.map(({ name }) => name), cancelled, jobsSince], [["shop_db"], ["shop_migrate"], []]);
    assert.deepEqual((await world.preview({ excluded: ["migrate"] })).cancelled, []);
    await world.rollBack({ services: ["web", "db"] });
    await world.run(120_000);
    assert.deepEqual(
      [world.images("db"), world.images("web"), migrations()],
      [["postgres:1"], ["app:1"], new Set(["V=1"])],
    );
    assert.deepEqual((await world.preview({ release: 1 })).jobsSince, []);

    const withdrawn = async () => (await listReleases(world.target, "shop")).withdrawnJobs;
    assert.deepEqual(await withdrawn(), ["shop_migrate"]);

    if (!isJob) await world.control.startService(world.named("migrate").id);
    await world.release(stack(2, "GOOD=1"));
    assert.deepEqual([world.images("web"), migrations().has("V=2")], [["app:2"], true]);
    assert.deepEqual(await withdrawn(), []);
  });
}

test("a rollback says which secret an excluded database keeps", async (t) => {
  const world = await swarm(t);
  const stack = (version: number): Definitions => ({
    db: { image: "postgres:1", volume: "db", usesSecret: true },
    queue: { image: "redis:7", volume: "queue", env: `LIMIT=${version}` },
    web: { image: `app:${version}`, usesSecret: true },
  });
  for (const version of [1, 2]) await world.release(stack(version), `key ${version}`);
  const { awaited, services } = await world.rollBack({ excluded: ["db", "queue"] });
  assert.deepEqual(awaited, ["shop_web"]);
  assert.match(String(services[0]?.warnings), /shop_db keeps the present secret shop_key/);
});

test("an application whose data had another path must be named, and then finds its data there", async (t) => {
  const world = await swarm(t);
  const stack = (version: number, volume: string, path: string): Definitions => ({
    app: { image: `app:${version}`, volume, path },
    worker: { image: `app:${version}` },
  });
  const mounts = () =>
    containerOf(world.named("app").spec as never).mounts.map(({ source, target }) => `${source}:${target}`);
  await world.release(stack(1, "uploads", "/app/uploads"));
  await world.release(stack(2, "uploads", "/app/uploads/"));
  assert.deepEqual((await world.preview()).undecided, []);
  await world.release(stack(3, "uploads", "/data"));
  assert.deepEqual((await world.preview({ release: 1 })).undecided, [
    { name: "shop_app", changes: ["the image app:1", "uploads at /app/uploads"] },
  ]);
  await world.rollBack({ release: 1, services: ["app"] });
  assert.deepEqual(mounts(), ["uploads:/app/uploads"]);

  await world.release(stack(4, "all", "/app"));
  await assert.rejects(world.rollBack({ release: 1 }), /name or exclude shop_app/);
  await world.rollBack({ release: 1, services: ["app"] });
  assert.deepEqual([mounts(), world.images("app")], [["all:/app", "uploads:/app/uploads"], ["app:1"]]);
});

test("a restored service still reaches the database that has moved to another network", async (t) => {
  const world = await swarm(t);
  for (const name of ["default", "front", "back"])
    await world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name } }));
  const networks = (key: string) =>
    world.named(key).spec?.task?.networks.map(({ target }) => world.control.network(target)?.spec?.annotations?.name);
  const db = { image: "postgres:1", volume: "db" };
  await world.release({ db: { ...db, networks: ["default"] }, web: { image: "app:1", networks: ["default"] } });
  await world.release({ db: { ...db, networks: ["back"] }, web: { image: "app:2", networks: ["front", "back"] } });
  await world.rollBack({ excluded: ["db"] });
  assert.deepEqual([networks("web"), networks("db")], [["default", "back"], ["back"]]);
  assert.deepEqual((await world.preview({ release: 1 })).services, []);
  await world.rollBack({ release: 1, services: ["web", "db"] });
  assert.deepEqual([networks("web"), networks("db")], [["default"], ["default"]]);
});

test("a database on a host's directory must be named, and an application keeps its directory", async (t) => {
  const world = await swarm(t);
  const bind = (Source: string, Target: string) => ({ Type: "bind", Source, Target });
  const proxy = (version: number) => ({ image: `traefik:${version}`, mounts: [bind("/var/run/docker.sock", "/s")] });
  await world.release({
    db: { image: "postgres:17", mounts: [bind("/srv/17", "/data")] },
    web: { image: "app:1" },
    worker: { image: "app:1" },
    proxy: proxy(1),
  });
  await world.release({
    db: { image: "postgres:18", mounts: [bind("/srv/18", "/data")] },
    web: { image: "app:2", mounts: [bind("/srv/uploads", "/uploads")] },
    worker: { image: "app:2" },
    proxy: proxy(2),
  });
  assert.deepEqual((await world.preview()).undecided, [{ name: "shop_db", changes: ["the image postgres:17"] }]);
  await world.rollBack({ excluded: ["db"] });
  assert.partialDeepStrictEqual(containerOf(world.named("web").spec as never), {
    image: "app:1",
    mounts: [{ source: "/srv/uploads" }],
  });
  assert.deepEqual(world.images("proxy"), ["traefik:1"]);
});

test("a pinned application gets back the configuration and the tmpfs that its code needs", async (t) => {
  const world = await swarm(t);
  const volume = { Type: "volume", Source: "data", Target: "/data" };
  const others = [
    { Type: "bind", Source: "/srv/conf", Target: "/conf", ReadOnly: true },
    { Type: "tmpfs", Target: "/tmp" },
  ];
  await world.release({ app: { image: "app:1", mounts: [volume, ...others] }, worker: { image: "app:1" } });
  await world.release({ app: { image: "app:2", mounts: [volume] }, worker: { image: "app:2" } });
  await world.rollBack();
  assert.deepEqual(
    containerOf(world.named("app").spec as never).mounts.map(({ target }) => target),
    ["/data", "/conf", "/tmp"],
  );
});

test("past an added, removed or renamed service, a site keeps its entry points, networks and policy", async (t) => {
  const world = await swarm(t);
  await world.control.createNetwork(proxyNetworkSpec(undefined));
  for (const name of ["own", "edge"])
    await world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name } }));
  const site = { port: 80, networks: ["own", "skein-https"], labels: { "skein.https.3000.domains": "shop.test" } };
  const api = (version: number, caller: string, ...networks: string[]) => ({
    image: `api:${version}`,
    networks,
    labels: { "skein.policy.3000.from": caller },
  });
  await world.release({
    proxy: { image: "nginx:1", ...site },
    web: { image: "app:1", networks: ["own"] },
    api: api(1, "proxy", "own"),
  });
  const second = {
    gate: { image: "gate:1", networks: ["edge"] },
    web: { image: "app:2", ...site },
    api: api(2, "gate", "own", "edge"),
  };
  await world.release(second, "", [], ["shop_proxy"]);
  const connections = () =>
    ["web", "api"].map((key) => {
      const { annotations, endpoint, task } = world.named(key).spec ?? assert.fail();
      return [annotations?.labels, endpoint?.ports, task?.networks.map(({ target }) => target).sort()];
    });
  const before = connections();
  await world.rollBack({ release: 1, excluded: ["gate"] });
  const images = ["web", "api"].map((key) => containerOf(world.named(key).spec as never).image);
  assert.deepEqual([images, connections()], [["app:1", "api:1"], before]);
});

test("ports, domains and the password go back past an added service, and nothing waits for a removed one", async (t) => {
  const world = await swarm(t);
  const { control } = world;
  await control.createNetwork(proxyNetworkSpec(undefined));
  await control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "own" } }));
  const data = Buffer.from(`ann:${hashes.costliest}\n`);
  await control.createSecret(create(SecretSpecSchema, { annotations: { name: "users" }, data }));
  const networks = ["own", "skein-https"];
  const closed = { "skein.https.3000.domains": "shop.test", "skein.https.password": "users" };
  const open = { image: "app:2", networks, port: 80, labels: { "skein.https.8000.domains": "shop.test" } };
  Object.assign(closed, { "skein.policy.3000.from": "none" });
  const web = () => [world.named("web").spec?.annotations?.labels, world.named("web").spec?.endpoint?.ports.length];
  await world.release({
    web: { image: "app:1", networks, labels: { ...closed, "skein.after": "cache" } },
    cache: { image: "redis:7" },
  });
  await world.release({ web: open, mail: { image: "mail:1", port: 8025 } }, "", [], ["shop_cache"]);
  await world.rollBack({ release: 1, excluded: ["mail"] });
  assert.deepEqual(web(), [{ ...stackLabel, ...closed }, 0]);

  await world.release({ web: { image: "app:1" }, proxy: { image: "nginx:1", networks, labels: closed } });
  await world.release({ web: open }, "", [], ["shop_proxy"]);
  await world.rollBack({ release: 4 });
  assert.deepEqual(web(), [{ ...stackLabel, ...open.labels, "skein.https.password": "users" }, 1]);
});

test("repeating a rollback that has failed is no success", async (t) => {
  const world = await swarm(t);
  for (const image of ["app:broken", "app:2"]) await world.release({ web: { image } });
  await world.rollBack({ release: 1 });
  await assert.rejects(world.preview({ release: 1 }), /shop_web failed after the rollback to 1/);
});

test("a rollback that has failed has rolled nothing back, so the next one returns to the release before it", async (t) => {
  const world = await swarm(t);
  for (const image of ["app:1", "app:2"]) await world.release({ web: { image } });
  const { fate } = world;
  world.fate = (task) => (taskImage(task) === "app:1" ? "fail" : fate(task));
  await world.rollBack();
  assert.deepEqual(await world.history(), ["1 ready", "2 ready", "3 failed, rollback to 1"]);
  await world.rollBack();
  assert.deepEqual(world.images("web"), ["app:2"]);
});

for (const isStopped of [false, true]) {
  test(`a one-off of a ${isStopped ? "stopped" : "running"} service gets no release whose migration has failed`, async (t) => {
    const world = await swarm(t);
    const { control, target } = world;
    const stack = (version: number, job: string): Definitions => ({
      migrate: { image: `migrate:${job}`, isJob: true },
      web: { image: `app:${version}`, env: `V=${version}`, labels: { "skein.after": "migrate" } },
    });
    const oneOff = async (key: string) => {
      const created = await call(target, { method: "POST", path: `/skein/v1/services/shop_${key}/run`, body: {} });
      const { spec } = control.service(struct({ ID: str })(created, "").ID) ?? assert.fail();
      const { image, env } = containerOf(spec as never);
      return [image, ...env];
    };
    await world.release(stack(1, "1"));
    await world.release(stack(2, "broken"), "", isStopped ? [{ name: "shop_web", jobs: ["shop_migrate"] }] : []);
    assert.deepEqual([await oneOff("web"), await oneOff("migrate")], [["app:1", "V=1"], ["migrate:broken"]]);

    // `run` repeats the migration, and continues as soon as that has completed.
    world.fate = (task) => (taskImage(task) === "migrate:broken" ? "complete" : "run");
    await control.startService(world.named("migrate").id);
    const phase = () => {
      const job = world.named("migrate");
      return serviceActivity(job, world.store.view.tasksOfService(job.id), control.nodes(), []).phase;
    };
    for (let step = 0; step < 10_000 && phase() !== "completed"; step++) await world.run(1);
    assert.deepEqual(await oneOff("web"), ["app:2", "V=2"]);
  });
}

test("a failure is final only once its client has gone, and is then no rollback's target", async (t) => {
  const world = await swarm(t);
  await world.release({ web: { image: "app:1" } });
  const awaitPage = async (image: string, recovers: boolean) => {
    await using lock = new DeployLock(world.target, "shop", "ann", "deploy");
    await lock.tryLock();
    const plan = await world.plan({ web: { image } });
    const start = { commit: "", changed: plan.order, awaited: plan.order, stopped: [] };
    await lock.release(start, async () => void (await replayPlan(world.target, plan, {})));
    await lock.finish("failed");
    assert.match((await world.history()).at(-1) ?? "", /deploying$/);
    if (recovers) await lock.finish("ready");
  };
  await awaitPage("app:2", true);
  await awaitPage("app:3", false);
  await world.run(60_000);
  await world.release({ web: { image: "app:4" } });
  assert.deepEqual(await world.history(), ["1 ready", "2 ready", "3 failed", "4 ready"]);
  await world.rollBack();
  assert.deepEqual(world.images("web"), ["app:2"]);
});

test("a deploy that replaces the only service keeps the history", async (t) => {
  const world = await swarm(t);
  await world.release({ web: { image: "app:1" } });
  await world.release({ site: { image: "app:1" } }, "", [], ["shop_web"]);
  assert.deepEqual(await world.history(), ["1 ready", "2 ready"]);
});

test("a missing image or a changed stack refuses the rollback before any change", async (t) => {
  const world = await swarm(t);
  await world.release({ a: { image: "a:1" }, b: { image: "b:1" } });
  await world.release({ a: { image: "a:2" }, b: { image: "b:2" } });
  const { fingerprint } = await world.preview();
  const choice = { services: [], excluded: [] };
  await using lock = new DeployLock(world.target, "shop", "bob", "rollback");
  await lock.tryLock();
  world.goneImages.add("b:1");
  await assert.rejects(lock.rollBack(choice, fingerprint), /shop_b: the image b:1 is gone/);
  world.goneImages.clear();
  await world.update(world.named("b"), (spec) => containerOf(spec).env.push("FIX=1"));
  assert.equal(await lock.rollBack(choice, fingerprint), undefined);
  assert.equal(containerOf(world.named("a").spec as never).image, "a:2");
  assert.equal((await world.history()).length, 2);
});

test("ten releases and the last good one keep their secrets and images, until the stack is removed", async (t) => {
  const world = await swarm(t);
  const { control } = world;
  const kept = () => {
    const images = [1, 2].map((n) => ({ id: `id${n}`, names: [`docker.io/library/app:${n}`] }));
    return usesOf(images, [], [], retainedSpecs(control)).rollback;
  };
  for (const n of [1, 2]) await world.release({ web: { image: `app:${n}`, usesSecret: true } }, `key ${n}`);
  await world.release({ web: { image: "app:3", usesSecret: true } }, "key 3");
  const now = world.clock.now.bind(world.clock);
  world.clock.now = () => now() + 31 * DAY_MS;
  await world.run(180_000);
  assert.deepEqual((await world.preview({ release: 1 })).contents, [{ kind: "secret", name: "shop_key" }]);
  assert.deepEqual(kept(), ["id1", "id2"]);

  for (let n = 4; n <= 14; n++) await world.release({ web: { image: "app:broken", env: `N=${n}` } });
  const { releases } = await listReleases(world.target, "shop");
  const restorable = releases.flatMap(({ number, isRestorable }) => (isRestorable ? number : []));
  assert.deepEqual(restorable, [14, 13, 12, 11, 10, 9, 8, 7, 6, 5, 3]);
  assert.deepEqual(kept(), []);
  await assert.rejects(world.preview({ release: 2 }), /only the last 10/);
  await world.rollBack();
  const [{ secretId = "" } = {}] = containerOf(world.named("web").spec as never).secrets;
  assert.equal(Buffer.from(control.secret(secretId)?.spec?.data ?? []).toString(), "key 3");

  await control.removeService(world.named("web").id);
  assert.deepEqual(control.internalSecrets(""), []);
});

test("a secret is used by its service, its rollback and its releases", async (t) => {
  const world = await swarm(t);
  const usesOfSecret = (name: string) => world.control.contentUses().get(world.control.named("secret", name)?.id ?? "");
  await world.release({ web: { image: "app:1", usesSecret: true } }, "key");
  const releases = [{ stack: "shop", number: 1 }];
  assert.deepEqual(usesOfSecret("shop_key"), { services: ["shop_web"], rollbacks: [], releases });
  await world.release({ web: { image: "app:2" } });
  assert.deepEqual(usesOfSecret("shop_key"), { services: [], rollbacks: ["shop_web"], releases });
  await world.release({ web: { image: "app:3" } });
  assert.deepEqual(usesOfSecret("shop_key"), { services: [], rollbacks: [], releases });
});

test("the preview of a service's rollback warns of a skipped release, and that of an update of start-first", async (t) => {
  const world = await swarm(t);
  const preview = async (query: string, body: object) => {
    const service = world.named("db");
    const path = `/skein/v1/services/${service.id}/plan?version=${versionOf(service)}${query}`;
    return JSON.stringify(await call(world.target, { method: "POST", path, body }));
  };
  const db = (image: string, env = "") => ({ image, env, volume: "db" });
  await world.release({ db: db("postgres:1") });
  const next = { ...specOf("db", db("postgres:2"), ""), UpdateConfig: { Order: "start-first" } };
  assert.match(await preview("", next), /this update is stop-first and not start-first/);
  for (const env of ["N=1", "N=2"]) await world.release({ db: db("app:broken", env) });
  assert.match(await preview("&rollback=previous", next), /the rollback skips a release/);
});

test("a path that relies on a sibling's password is open neither in a first deploy nor in a rename", async (t) => {
  const world = await swarm(t);
  const { control } = world;
  await control.createNetwork(proxyNetworkSpec(undefined));
  await control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "own" } }));
  const data = Buffer.from(`ann:${hashes.costliest}\n`);
  await control.createSecret(create(SecretSpecSchema, { annotations: { name: "users" }, data }));
  const site = (domains: string, password?: string) => ({
    image: "app:1",
    networks: ["own", "skein-https"],
    labels: { "skein.https.3000.domains": domains, ...(password && { "skein.https.password": password }) },
  });
  const passwords = new Set<string | undefined>();
  world.store.onCommit(() => {
    for (const { domain, routes } of domainClaims(control))
      if (domain === "admin.test")
        passwords.add(
          routes.map(({ service }) => service.spec?.annotations?.labels["skein.https.password"]).find(Boolean),
        );
  });
  const api = site("admin.test/api,blog.test");
  await world.release({ api, web: site("admin.test", "users") });
  await assert.rejects(
    world.plan({ api, front: site("admin.test", "user") }, "", ["shop_web"]),
    /secret user does not/,
  );
  await replayPlan(world.target, await world.plan({ api, front: site("admin.test", "users") }, "", ["shop_web"]), {});
  assert.deepEqual([[...passwords], control.named("service", "shop_web")], [["users"], undefined]);
});

test("a cron job goes back with the service whose image it shares, and no other job does unasked", async (t) => {
  const world = await swarm(t);
  const job = (image: string, schedule: string) => ({ image, isJob: true, labels: { "skein.schedule": schedule } });
  const stack = (version: number): Definitions => ({
    web: { image: `app:${version}` },
    invoices: job(`app:${version}`, "@yearly"),
    seed: job(`app:${version}`, "manual"),
    report: job(`report:${version}`, "@yearly"),
    backup: job("tools:1", "@yearly"),
    migrate: { image: "migrate:1", isJob: true, env: `V=${version}` },
  });
  for (const version of [1, 2]) await world.release(stack(version));
  const names = (listed: readonly { name: string }[]) => listed.map(({ name }) => name.replace("shop_", "")).sort();
  const { services, undecided } = await world.preview();
  assert.deepEqual(
    [names(services), names(undecided)],
    [
      ["invoices", "web"],
      ["report", "seed"],
    ],
  );
  assert.ok((await listReleases(world.target, "shop")).releases[1]?.images.includes("report:1"));

  const { jobStatus } = world.named("migrate");
  await world.rollBack({ services: ["web", "invoices", "report"], excluded: ["seed"] });
  const containers = ["invoices", "report", "seed"].map((key) => containerOf(world.named(key).spec as never));
  assert.deepEqual(
    containers.map(({ image }) => image),
    ["app:1", "report:1", "app:2"],
  );
  assert.deepEqual([world.named("migrate").jobStatus, world.running(world.named("invoices").id)], [jobStatus, []]);
  assert.equal((await world.history()).at(-1), "3 ready, rollback to 1 without shop_seed");
});

test("an empty password label is not stored, and is refused once the site has a password", async (t) => {
  const world = await swarm(t);
  const { control } = world;
  await control.createNetwork(proxyNetworkSpec(undefined));
  await control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "own" } }));
  const data = Buffer.from(`ann:${hashes.costliest}\n`);
  await control.createSecret(create(SecretSpecSchema, { annotations: { name: "users" }, data }));
  const site = (password?: string) => ({
    image: "app:1",
    networks: ["own", "skein-https"],
    labels: { "skein.https.3000.domains": "shop.test", "skein.https.password": password },
  });
  const password = () => world.named("web").spec?.annotations?.labels["skein.https.password"];
  await world.release({ web: site("") });
  assert.deepEqual(
    [password(), (await world.plan({ web: site("") })).comparison.services[0]?.changed],
    [undefined, false],
  );
  await world.release({ web: site("users") });
  for (const key of ["web", "renamed"]) await assert.rejects(world.plan({ [key]: site("") }), /would open shop\.test/);
  await world.release({ web: site() });
  assert.equal(password(), undefined);
});

test("a stopped schedule is a problem once its stack runs again", async (t) => {
  const world = await swarm(t);
  const { control } = world;
  const backup = { image: "tools:1", isJob: true, labels: { "skein.schedule": "@yearly" } };
  await world.release({ web: { image: "app:1" }, backup });
  const remedies = () => stoppedScheduleFindings(control.services()).map(({ remedy }) => remedy);
  for (const key of ["web", "backup"]) await control.stopService(world.named(key).id);
  assert.deepEqual(remedies(), []);
  await control.startService(world.named("web").id);
  assert.match(remedies().join(), /`skein compose -p shop start backup`/);
  await control.startService(world.named("backup").id);
  assert.deepEqual(remedies(), []);
});

test("only an update that may be meant to run a stack's scheduled job says that it did not", async (t) => {
  const world = await swarm(t);
  const backup = { image: "tools:1", isJob: true, labels: { "skein.schedule": "@yearly" } };
  await world.release({ backup });
  const update = async (ForceUpdate: number) => {
    const { TaskTemplate, ...spec } = specOf("backup", backup, "");
    const path = `/services/shop_backup/update?version=${versionOf(world.named("backup"))}`;
    const body = { ...spec, TaskTemplate: { ...TaskTemplate, ForceUpdate } };
    return JSON.stringify(await call(world.target, { method: "POST", path, body }));
  };
  assert.doesNotMatch(await update(0), /was not run/);
  assert.match(await update(1), /was not run/);
});
