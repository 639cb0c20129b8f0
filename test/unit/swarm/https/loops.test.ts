/** The leader's HTTPS loops, on virtual time. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { httpsFindings } from "../../../../src/diagnostics/health/https-findings.ts";
import { disableHttps } from "../../../../src/swarm/https/enable.ts";
import { domainRecords } from "../../../../src/swarm/https/records.ts";
import { rollbackRefusal } from "../../../../src/swarm/manager/deciding/validation/rollback-refusal.ts";
import { versionOf } from "../../../../src/swarm/store/objects.ts";
import { selfSigned } from "../../../support/https/own-certificate.ts";
import { seedRange } from "../../../support/long-form.ts";
import { random } from "../../../support/random.ts";
import { DAY_MS, httpsWorld, MINUTE_MS, nodeIds, testDomains } from "./world.ts";

const A = "a.example.com";
const HOUR_MS = 60 * MINUTE_MS;
type World = Awaited<ReturnType<typeof httpsWorld>>;
const codes = (world: World) => httpsFindings(world.status()).map(({ code }) => code);
const serves = (world: World, domain: string) => world.files("certificates.list").map((list) => list?.includes(domain));

test("nothing runs before enable; then one order gives every proxy the certificate", async (t) => {
  const world = await httpsWorld(t);
  await world.deploy("plain", 2);
  await world.run(10 * MINUTE_MS);
  assert.deepEqual([world.outside.calls, world.control.internalSecrets("")], [0, []]);
  await world.enable();
  await world.site("shop", A);
  await world.run(15_000);
  assert.deepEqual(serves(world, A), [true, true, true]);
  assert.match(world.files("haproxy.cfg")[0] ?? "", /backend shop:3000:pool\n( {2}.*\n)* {2}server vip [\d.]+:3000 /);
  assert.deepEqual([world.outside.orders.length, world.stateOf(A)?.state, codes(world)], [1, "valid", []]);
  assert.doesNotMatch(JSON.stringify(world.status()), /PRIVATE KEY/);

  const { reloads } = world.outside;
  await world.control.updateService(...forced(world, "shop"));
  world.changeLeader();
  await world.run(10 * MINUTE_MS);
  assert.deepEqual([world.outside.reloads, world.outside.orders.length], [reloads, 1], "a release and an election");
});

function forced({ control }: World, name: string) {
  const { id = "", meta, spec } = control.named("service", name) ?? {};
  assert.ok(spec?.task && meta?.version);
  return [
    id,
    meta.version.index,
    { ...spec, task: { ...spec.task, forceUpdate: spec.task.forceUpdate + 1n } },
    false,
  ] as const;
}

test("wrong DNS causes one order a day across elections, and a correction gives HTTPS within two minutes", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.wrongDns.add(A);
  await world.site("shop", A);
  for (let hour = 0; hour < 47; hour++) {
    await world.pass(HOUR_MS, HOUR_MS);
    world.changeLeader();
  }
  assert.deepEqual(
    [world.outside.orders.length, world.stateOf(A)?.state, codes(world)],
    [2, "waiting-for-dns", ["https-dns"]],
  );
  await world.run(MINUTE_MS);
  world.outside.wrongDns.clear();
  await world.run(2 * MINUTE_MS);
  assert.deepEqual([serves(world, A), codes(world)], [[true, true, true], []]);
});

test("behind NAT, the certificate is ordered and renewed although the test never passes", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.isBehindNat = true;
  await world.site("shop", A);
  await world.run(MINUTE_MS);
  assert.deepEqual([world.stateOf(A)?.state, codes(world)], ["valid", []]);
  await world.pass(64 * DAY_MS, DAY_MS);
  assert.deepEqual([world.outside.orders.length, codes(world)], [2, []]);
});

test("failed orders back off from 15 minutes to a day, also if the domain is removed and returns", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.caError = "rate limited";
  const { id } = await world.site("shop", A);
  await world.run(MINUTE_MS);
  await world.control.removeService(id);
  await world.run(MINUTE_MS);
  await world.site("shop", A);
  await world.pass(4 * DAY_MS, 15 * MINUTE_MS);
  const times = world.outside.orders.map(({ at }) => at);
  const gaps = times.slice(1).map((at, index) => Math.floor((at - (times[index] ?? 0)) / (15 * MINUTE_MS)));
  const wanted = [1, 2, 4, 8, 16, 32, 64, 96, 96];
  assert.deepEqual(
    gaps.map((gap, index) => [0, 1].includes(gap - (wanted[index] ?? 0))),
    wanted.map(() => true),
    `${gaps}`,
  );
  assert.deepEqual([world.stateOf(A)?.reason, codes(world)], ["rate limited", ["https-order"]]);
});

test("repeating enable retries a failed order at once, and orders nothing else", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.caError = "connection refused";
  await world.site("shop", A);
  await world.run(MINUTE_MS);
  world.outside.caError = "";
  await world.enable();
  await world.enable();
  assert.deepEqual([world.outside.orders.length, world.stateOf(A)?.state], [2, "valid"]);
});

test("repeating enable also retries a domain whose test still fails", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.wrongDns.add(A);
  world.outside.cachedAsMissing.add(A);
  await world.site("shop", A);
  await world.run(MINUTE_MS);
  world.outside.wrongDns.clear();
  await world.enable();
  assert.deepEqual([world.outside.orders.length, world.stateOf(A)?.state], [2, "valid"]);
});

test("a rate limit keeps its reason and its end, whatever happens meanwhile, and delays no other domain", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  const end = world.clock.now() + 5 * DAY_MS;
  world.outside.limits.set(A, end);
  const { id } = await world.site("shop", A);
  await world.site("blog", "b.example.com");
  await world.run(15_000);
  const { reason, retryAt } = world.stateOf(A) ?? {};
  assert.deepEqual([reason, retryAt, world.stateOf("b.example.com")?.state], ["too many certificates", end, "valid"]);
  assert.match(
    (await world.enable()).warnings.join(),
    /a\.example\.com is not repeated before the CA's rate limit ends/,
  );
  await world.control.removeService(id);
  await world.run(MINUTE_MS);
  await world.site("shop", A);
  world.changeLeader();
  await world.pass(4 * DAY_MS, DAY_MS);
  assert.equal(world.outside.orders.length, 2);
  await world.pass(DAY_MS, DAY_MS);
  assert.deepEqual([world.outside.orders.length, world.stateOf(A)?.state], [3, "valid"]);
});

test("a rate limit without a usable time is retried after 15 minutes", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.limits.set(A, world.clock.now() + 16_000);
  await world.site("shop", A);
  await world.run(14 * MINUTE_MS);
  assert.equal(world.outside.orders.length, 1);
  await world.run(2 * MINUTE_MS);
  assert.equal(world.stateOf(A)?.state, "valid");
});

test("an order that fails with settings that have been corrected meanwhile is repeated at once", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.caError = "invalid contact";
  await world.site("shop", A);
  await world.run(2_000);
  await world.enable({ email: "corrected@shop.test" });
  assert.equal(world.outside.orders.length, 2);
});

test("a leader that is lost during an order costs one more order", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  await world.site("shop", A);
  await world.run(2_000);
  assert.equal(world.outside.orders.length, 1);
  world.changeLeader();
  await world.run(2 * MINUTE_MS);
  assert.deepEqual([world.outside.orders.length, serves(world, A)], [2, [true, true, true]]);
});

test("a renewal falls back to an order without ARI; one that keeps failing is reported, and the old certificate stays", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  await world.site("shop", A);
  world.outside.refusesAri = true;
  await world.run(MINUTE_MS);
  const first = world.stateOf(A)?.certificate?.serial;
  await world.pass(61 * DAY_MS, DAY_MS);
  assert.notEqual(world.stateOf(A)?.certificate?.serial, first);
  assert.deepEqual([world.outside.orders.length, codes(world)], [3, []]);
  world.outside.caError = "down";
  await world.pass(62 * DAY_MS, 2 * DAY_MS);
  assert.deepEqual(codes(world), ["https-order"]);
  await world.pass(10 * DAY_MS, 2 * DAY_MS);
  assert.deepEqual([codes(world), serves(world, A)], [["https-overdue"], [true, true, true]]);
  await world.pass(20 * DAY_MS, 2 * DAY_MS);
  assert.equal(world.stateOf(A)?.state, "expired");
});

test("a certificate outlasts its service and disable, until it expires", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  const { id } = await world.site("shop", A);
  await world.run(MINUTE_MS);
  await disableHttps(world.control);
  await world.run(MINUTE_MS);
  assert.deepEqual([world.stateOf(A)?.state, codes(world)], ["disabled", []]);
  await world.enable();
  await world.control.removeService(id);
  await world.run(MINUTE_MS);
  assert.deepEqual(serves(world, A), [false, false, false]);
  const again = await world.site("shop", A);
  await world.run(MINUTE_MS);
  assert.deepEqual([serves(world, A), world.outside.orders.length], [[true, true, true], 1]);
  await world.control.removeService(again.id);
  await world.pass(88 * DAY_MS, 44 * DAY_MS);
  assert.equal(domainRecords(world.control).size, 1);
  await world.pass(4 * DAY_MS, 4 * DAY_MS);
  assert.equal(domainRecords(world.control).size, 0);
});

test("another CA replaces the certificates, which are served until then", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  await world.site("shop", A);
  await world.run(MINUTE_MS);
  world.outside.caError = "down";
  await world.enable({ directory: "https://other.example/dir" });
  assert.deepEqual([world.outside.orders.length, serves(world, A)], [2, [true, true, true]]);
});

test("a silent node is reported and delays no other, and a burst of changes shares reloads", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  world.outside.silent.add("n1");
  world.outside.reloads = 0;
  for (let index = 0; index < 20; index++) {
    await world.site(`site${index}`, `d${index}.example.com`);
    await world.run(250);
  }
  await world.run(4_000);
  assert.equal(world.files("routes.map").filter((map) => map?.includes("d19.")).length, 2);
  assert.ok(world.outside.reloads <= 2 * 3, `${world.outside.reloads} reloads`);
  await world.run(MINUTE_MS);
  assert.deepEqual(world.status().outdatedProxies, [{ nodeId: "n1", node: "n1", reason: "request timed out" }]);
  assert.ok(codes(world).includes("https-proxy-outdated"));
  world.outside.silent.clear();
  await world.run(MINUTE_MS);
  assert.deepEqual([world.status().outdatedProxies, new Set(world.files("haproxy.cfg")).size], [[], 1]);
});

test("a service that only has the proxy's name gets no keys", async (t) => {
  const world = await httpsWorld(t);
  const { serviceId } = await world.enable();
  await world.site("shop", A);
  const spec = world.control.service(serviceId)?.spec;
  assert.ok(spec);
  await world.control.removeService(serviceId);
  await world.control.createService(spec);
  world.outside.calls = 0;
  await world.run(5 * MINUTE_MS);
  assert.deepEqual([world.outside.calls, codes(world)], [0, ["https-proxy-missing"]]);
  await assert.rejects(world.enable(), /is not recorded as the proxy; remove it first/);
});

test("a domain moves within a stack when its owner gives it up", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  const stack = { "com.docker.stack.namespace": "shop" };
  const older = await world.site("shop_old", "b.example.com", stack);
  await world.run(5_000);
  const owner = await world.site("shop_new", A, stack);
  await world.run(MINUTE_MS);
  const claim = (id: typeof older, domains: string) =>
    world.update(id, ({ annotations }) =>
      Object.assign(annotations?.labels ?? {}, { "skein.https.3000.domains": domains }),
    );
  await claim(older, A);
  await world.run(MINUTE_MS);
  assert.deepEqual([world.files("routes.map")[0], codes(world)], [`${A}/ shop_new:3000\n`, ["https-duplicate"]]);
  await claim(owner, "b.example.com");
  await world.run(MINUTE_MS);
  assert.match(world.files("routes.map")[0] ?? "", /^a\.example\.com\/ shop_old:3000\n/);
  assert.deepEqual([world.outside.orders.length, codes(world)], [2, []]);
});

/** Releases other domains, runs `meanwhile`, and rolls back. */
async function releaseAndRollBack(world: World, name: string, domains: string, meanwhile?: () => Promise<unknown>) {
  const current = () => world.control.named("service", name) ?? assert.fail();
  await world.update(current(), ({ annotations }) =>
    Object.assign(annotations?.labels ?? {}, { "skein.https.3000.domains": domains }),
  );
  await meanwhile?.();
  await world.run(MINUTE_MS);
  assert.equal(rollbackRefusal(current(), world.store.view), undefined, "the check of an automatic rollback");
  await world.update(current(), () => {}, true);
  await world.run(MINUTE_MS);
}

test("a rollback succeeds although another service has taken a domain, which stays with that service", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  await world.site("shop", `${A}, b.example.com`);
  await world.run(MINUTE_MS);
  await releaseAndRollBack(world, "shop", A, () => world.site("blog", "b.example.com"));
  assert.deepEqual(
    [world.files("routes.map")[0], codes(world)],
    [`${A}/ shop:3000\nb.example.com/ blog:3000\n`, ["https-duplicate"]],
  );
});

test("a rollback succeeds although the certificate has changed, and the secret's earlier version is served", async (t) => {
  const world = await httpsWorld(t);
  const { control } = world;
  await world.enable();
  const from = world.clock.now();
  const [old, next] = [await selfSigned([A], { from }), await selfSigned(["b.example.com"], { from })];
  const stack = { "com.docker.stack.namespace": "blog" };
  const secret = await world.secret("blog_tls", old.pem, stack);
  await world.site("blog_web", A, { ...stack, "skein.https.certificate": "tls" });
  const changed = create(SecretSpecSchema, { annotations: secret.spec?.annotations, data: Buffer.from(next.pem) });
  await control.updateSecret(secret.id, versionOf(secret), changed);
  await releaseAndRollBack(world, "blog_web", "b.example.com");
  const served = [...world.outside.served.values()].map(({ files }) => Object.values(files).includes(old.pem));
  assert.deepEqual([served, codes(world)], [[true, true, true], ["https-own-certificate"]]);
  assert.match(
    world.stateOf(A)?.reason ?? "",
    /is not for a\.example\.com; its earlier version blog_tls\.v1 is served/,
  );
  await control.removeSecret(secret.id);
  assert.match(world.stateOf(A)?.reason ?? "", /; the previous certificate is served/);
});

/** The service `shop` with the certificate in the secret `first`. */
async function ownSite(t: TestContext) {
  const world = await httpsWorld(t);
  const { control } = world;
  await world.enable();
  const addSecret = async (name: string, startDays = 0) => {
    const { pem } = await selfSigned([A], { from: world.clock.now() + startDays * DAY_MS });
    await world.secret(name, pem);
    return pem;
  };
  const first = await addSecret("first");
  const { id } = await world.site("shop", A, { "skein.https.certificate": "first" });
  await world.run(MINUTE_MS);
  const current = () => control.service(id) ?? assert.fail();
  return Object.assign(world, {
    first,
    addSecret,
    removeFirst: () => control.removeSecret(control.named("secret", "first")?.id ?? ""),
    removeSite: () => control.removeService(id),
    isServed: (pem: string) =>
      [...world.outside.served.values()].every(({ files }) => Object.values(files).includes(pem)),
    isFirstStored: () => JSON.stringify([...domainRecords(control)]).includes(JSON.stringify(first)),
    async useSecret(name: string | undefined) {
      await world.update(current(), ({ annotations }) => {
        assert.ok(annotations);
        annotations.labels = { "skein.https.3000.domains": A, ...(name && { "skein.https.certificate": name }) };
      });
      await world.run(MINUTE_MS);
    },
    async rollBack() {
      await world.update(current(), () => {}, true);
      await world.run(MINUTE_MS);
    },
  });
}

test("an own certificate is served until the CA has issued one, and its key is dropped then", async (t) => {
  const world = await ownSite(t);
  world.outside.wrongDns.add(A);
  await world.useSecret(undefined);
  await world.removeFirst();
  world.changeLeader();
  await world.run(MINUTE_MS);
  assert.deepEqual([world.isServed(world.first), codes(world)], [true, ["https-order"]]);
  assert.match(world.stateOf(A)?.reason ?? "", /the previous certificate is served; no address/);
  world.outside.wrongDns.clear();
  await world.run(2 * MINUTE_MS);
  assert.deepEqual([world.isServed(world.first), world.isFirstStored(), codes(world)], [false, false, []]);
});

test("an own certificate is copied without waiting for another domain's order", async (t) => {
  const world = await ownSite(t);
  const second = await world.addSecret("second");
  world.outside.wrongDns.add(A);
  world.outside.orderMs = 5 * MINUTE_MS;
  await world.site("blog", "b.example.com");
  await world.run(5_000);
  await world.useSecret("second");
  await world.useSecret(undefined);
  assert.ok(world.isServed(second));
});

for (const next of [undefined, "second"]) {
  test(`a rollback to a removed secret keeps the certificate of ${next ? "the newer secret" : "the CA"}`, async (t) => {
    const world = await ownSite(t);
    await world.addSecret("second");
    await world.useSecret(next);
    const before = world.files("certificates.list");
    await world.removeFirst();
    await world.rollBack();
    assert.deepEqual([world.files("certificates.list"), codes(world)], [before, ["https-own-certificate"]]);
  });
}

test("a certificate that has expired or is not valid yet replaces no valid one", async (t) => {
  const world = await ownSite(t);
  await world.addSecret("expired", -100);
  const early = await world.addSecret("early", 1);
  for (const name of ["expired", "early"]) {
    await world.useSecret(name);
    assert.deepEqual([world.isServed(world.first), codes(world)], [true, ["https-own-certificate"]], name);
  }
  await world.pass(DAY_MS, DAY_MS);
  assert.deepEqual([world.isServed(early), codes(world)], [true, []]);
});

test("the copy of an own key is removed with its domain", async (t) => {
  const world = await ownSite(t);
  await world.useSecret(undefined);
  await world.useSecret("first");
  assert.ok(world.isFirstStored());
  await world.removeSite();
  await world.run(MINUTE_MS);
  assert.deepEqual([world.isFirstStored(), domainRecords(world.control).size], [false, 1]);
});

test("a CA that cannot be read does not replace the stored one, and an outage of that one blocks no update", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  Object.assign(world.manager, { readDirectory: async () => "connection refused" });
  await assert.rejects(world.enable({ directory: "https://typo.example/dir" }), /refused; the CA was not changed/);
  await world.enable();
});

for (const seed of seedRange(5, 200)) {
  test(`orders stay within the CA's limits under any faults, and all sites recover (seed ${seed})`, async (t) => {
    const pick = random(seed);
    const world = await httpsWorld(t);
    const { outside, control } = world;
    await world.enable();
    const toggle = (set: Set<string>, item: string) => set.delete(item) || set.add(item);
    const domain = () => testDomains[pick(3)] ?? "";
    const steps = [
      async () => {
        const name = domain();
        const existing = control.named("service", name.slice(0, 1));
        await (existing ? control.removeService(existing.id) : world.site(name.slice(0, 1), name));
      },
      () => toggle(outside.wrongDns, domain()),
      () => toggle(outside.silent, nodeIds[pick(3)] ?? ""),
      () => Object.assign(outside, { caError: pick(2) ? "down" : "" }),
      () => world.changeLeader(),
      () => control.updateService(...forced(world, "skein-https")),
      () => world.pass(HOUR_MS, HOUR_MS * (1 + pick(200))),
    ];
    for (let step = 0; step < 80; step++) {
      await steps[pick(steps.length)]?.();
      await world.run([300, 3_000, 70_000][pick(3)] ?? 0);
    }
    for (const [name, orders] of Map.groupBy(outside.orders, (order) => order.domain)) {
      for (const { at } of orders)
        assert.ok(orders.filter((order) => order.at >= at && order.at < at + HOUR_MS).length <= 5, name);
    }
    outside.wrongDns.clear();
    outside.silent.clear();
    outside.caError = "";
    await world.pass(2 * DAY_MS, DAY_MS);
    assert.deepEqual([codes(world), new Set(world.files("haproxy.cfg")).size], [[], 1]);
    for (const site of world.status().domains) assert.deepEqual(serves(world, site.domain), [true, true, true]);
  });
}
