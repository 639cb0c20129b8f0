/** What the managers make of paths, redirects, passwords and wildcards. `test/swarm/https-routes` has HAProxy's side. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import { SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { UpdateConfig_UpdateOrder } from "#proto/docker/swarmkit/types_pb.js";
import { CERTIFICATE_LABEL, PASSWORD_LABEL, REDIRECTS_LABEL } from "../../../../src/base/net/https-labels.ts";
import { relayPortOf } from "../../../../src/base/net/relay-port.ts";
import { parsePolicy } from "../../../../src/base/policy/labels.ts";
import { httpsText } from "../../../../src/cli/https.ts";
import { httpsFindings } from "../../../../src/diagnostics/health/https-findings.ts";
import { taskImage } from "../../../../src/diagnostics/rows/image-name.ts";
import { taskPolicy } from "../../../../src/engine/swarm/attachments.ts";
import { parseCounters } from "../../../../src/swarm/https/haproxy-counters.ts";
import { httpsWarnings } from "../../../../src/swarm/https/warnings.ts";
import { AssignmentSet } from "../../../../src/swarm/manager/serving/dispatcher/assignments.ts";
import { versionOf } from "../../../../src/swarm/store/objects.ts";
import { selfSigned } from "../../../support/https/own-certificate.ts";
import { hashes } from "../../../support/https/passwords.ts";
import { containerOf } from "../support/changes.ts";
import { httpsWorld, MINUTE_MS } from "./world.ts";

const A = "a.example.com";
const B = "b.example.com";
const DOMAINS = "skein.https.3000.domains";
const shop = { "com.docker.stack.namespace": "shop" };
const blog = { "com.docker.stack.namespace": "blog" };

async function enabled(t: TestContext) {
  const world = await httpsWorld(t);
  await world.enable();
  const named = (name: string) => world.control.named("service", name) ?? assert.fail(name);
  return Object.assign(world, {
    named,
    label: (name: string, labels: object) =>
      world.update(named(name), ({ annotations }) => Object.assign(annotations?.labels ?? {}, labels)),
    async routes() {
      await world.run(MINUTE_MS);
      return world.files("routes.map")[0]?.trim().split("\n");
    },
    codes: () => httpsFindings(world.status()).map(({ code }) => code),
  });
}

test("the paths of a domain share one order and one finding, and a redirect gets a certificate", async (t) => {
  const world = await enabled(t);
  world.outside.wrongDns.add(A);
  await world.site("web", A, { [REDIRECTS_LABEL]: B });
  await world.site("api", `${A}/api`);
  assert.deepEqual(await world.routes(), [`${A}/api/ api:3000`, `${A}/ web:3000`, `${B}/ https://${A}`]);
  assert.deepEqual([world.outside.orders.map(({ domain }) => domain).sort(), world.codes()], [[A, B], ["https-dns"]]);
  assert.match(httpsText(world.status()), /com\/api +api:3000.*\n.*valid.*redirects to a\.example\.com/);
});

test("a domain's paths belong to one stack, also after a rollback, and each stays with its owner", async (t) => {
  const world = await enabled(t);
  await world.site("blog_web", `${A}/blog`, blog);
  await world.label("blog_web", { [DOMAINS]: B });
  await world.site("shop_old", "c.example.com", shop);
  await world.run(5_000);
  const web = await world.site("shop_web", A, shop);
  await world.site("shop_api", `${A}/api`, shop);
  await world.run(5_000);
  for (const stack of [blog, {}]) await assert.rejects(world.site("x", `${A}/x`, stack), /paths belong to one stack/);
  await assert.rejects(world.site("x", "x.example.com", { [REDIRECTS_LABEL]: A }), /already in use by service shop_/);
  await world.label("shop_old", { [DOMAINS]: `${A}/api` });
  await world.update(world.named("blog_web"), () => {}, true);
  assert.deepEqual(await world.routes(), [`${A}/api/ shop_api:3000`, `${A}/ shop_web:3000`]);
  assert.match(httpsWarnings(world.named("shop_old"), world.control).join(), /com\/api stays with service shop_api/);
  await world.control.removeService(web.id);
  assert.deepEqual(await world.routes(), [`${A}/api/ shop_api:3000`]);
});

test("labels that contradict each other are refused", async (t) => {
  const world = await enabled(t);
  const { pem } = await selfSigned([A, "*.example.com"], { from: world.clock.now() });
  for (const name of ["tls", "tls2"]) await world.secret(name, pem);
  await world.secret("exact", (await selfSigned([A])).pem);
  for (const name of ["shop_users", "users2"]) await world.secret(name, `ann:${hashes.bcrypt}`);
  await world.site("shop_web", A, { ...shop, [CERTIFICATE_LABEL]: "tls", [PASSWORD_LABEL]: "users" });
  const refused = [
    [`${A}/api`, { [CERTIFICATE_LABEL]: "tls2" }, /certificate applies to all paths.*shop_web names the secret tls$/],
    [`${A}/api`, { [PASSWORD_LABEL]: "users2" }, /password applies to all paths/],
    [B, { [PASSWORD_LABEL]: "missing" }, /secret missing does not exist/],
    [B, { [PASSWORD_LABEL]: "tls" }, /not a usable password file: line 1/],
    [`${B}/api`, { [REDIRECTS_LABEL]: B }, /both served and redirected/],
    [`${B}/api`, { "skein.https.81.domains": `${B}/api` }, /com\/api is given to two ports/],
    ["*.example.com", {}, /needs your own certificate/],
    ["*.example.com", { [CERTIFICATE_LABEL]: "exact" }, /is not for \*\.example\.com/],
    ["*.example.com", { [CERTIFICATE_LABEL]: "tls", [REDIRECTS_LABEL]: B }, /needs a domain without a wildcard/],
  ] as const;
  for (const [domains, labels, message] of refused)
    await assert.rejects(world.site("shop_api", domains, { ...shop, ...labels }), message);
  await assert.rejects(world.deploy("plain", 1, {}, { [PASSWORD_LABEL]: "users2" }), /and it has none/);

  await world.site("shop_api", `${A}/api`, { ...shop, [PASSWORD_LABEL]: "shop_users" });
  await world.label("shop_api", { [PASSWORD_LABEL]: "users2" });
  assert.match(httpsWarnings(world.named("shop_api"), world.control).join(), /password of service shop_api is ignored/);
  assert.deepEqual(world.codes(), ["https-labels"]);
  await world.label("shop_web", { [PASSWORD_LABEL]: "users2" });
  await world.run(MINUTE_MS);
  assert.deepEqual([world.codes(), world.outside.orders], [[], []]);
});

test("a wildcard is never ordered, even when its certificate's service is gone", async (t) => {
  const world = await enabled(t);
  await world.secret("tls", (await selfSigned(["*.example.com"], { from: world.clock.now() })).pem);
  const { id } = await world.site("web", "*.example.com", { [CERTIFICATE_LABEL]: "tls" });
  await world.site("api", "*.example.com/api");
  await world.run(MINUTE_MS);
  await world.control.removeService(id);
  await world.run(MINUTE_MS);
  assert.match(world.stateOf("*.example.com")?.reason ?? "", /needs the label.*the previous certificate is served/);
  assert.deepEqual(world.outside.orders, []);
});

test("a password's secret stays usable while it is named, and a stack's new content applies at once", async (t) => {
  const world = await enabled(t);
  const { control } = world;
  const secret = await world.secret("shop_users", `ann:${hashes.bcrypt}`, shop);
  await world.site("shop_web", A, { ...shop, [PASSWORD_LABEL]: "users" });
  await assert.rejects(control.removeSecret(secret.id), /in use by the following service: shop_web/);
  const replace = (text: string) =>
    control.updateSecret(
      secret.id,
      versionOf(secret),
      create(SecretSpecSchema, { annotations: secret.spec?.annotations, data: Buffer.from(text) }),
    );
  await assert.rejects(replace("ann:plain"), /password file of service shop_web.*htpasswd/);
  await replace(`ann:${hashes.sha256}`);
  await world.run(MINUTE_MS);
  const served = world.files("haproxy.cfg")[0] ?? "";
  assert.deepEqual([served.includes(hashes.sha256), served.includes(hashes.bcrypt)], [true, false]);
  assert.ok(!JSON.stringify(world.status()).includes(hashes.sha256));
});

test("the proxy has ports for IPv6 clients", async (t) => {
  const world = await httpsWorld(t);
  const { serviceId } = await world.enable();
  const ports = world
    .running(serviceId)
    .map(({ endpoint }) => endpoint?.ports.map((port) => `${port.publishedPort} ${relayPortOf(port)}`).join());
  assert.deepEqual(ports, Array(3).fill("80 8081,443 8444"));
});

test("a release that changes the port leaves the previous version's tasks theirs, until they have ended", async (t) => {
  const world = await enabled(t);
  const { fate } = world;
  world.fate = (task) => (taskImage(task) === "broken" ? "fail" : fate(task));
  await world.site("web", A, {}, { update: { order: UpdateConfig_UpdateOrder.START_FIRST } });
  await world.run(MINUTE_MS);
  const release = async (image: string, port: number) => {
    await world.update(world.named("web"), (spec) => {
      containerOf(spec).image = image;
      Object.assign(spec.annotations ?? {}, { labels: { [`skein.https.${port}.domains`]: A } });
    });
    await world.run(MINUTE_MS);
    const [{ id, nodeId } = assert.fail()] = world.running(world.named("web").id);
    const sent = new AssignmentSet(nodeId)
      .complete(world.store.view)
      .changes.flatMap(({ assignment }) => (assignment?.item.case === "task" ? assignment.item.value : []))
      .find((task) => task.id === id);
    const { proxied = [] } = parsePolicy(taskPolicy(sent ?? assert.fail()).labels, "");
    const servers = world.files("haproxy.cfg")[0]?.matchAll(/^ {2}server (?:vip|earlier) \S+:(\d+)$/gm) ?? [];
    return { admitted: proxied.map(({ ports }) => ports?.first), tried: [...servers].map(([, to]) => Number(to)) };
  };
  assert.deepEqual(await release("broken", 8080), { admitted: [8080, 3000], tried: [8080, 3000] });
  assert.deepEqual(await release("broken", 9090), { admitted: [9090, 3000], tried: [9090, 3000] });
  assert.deepEqual(await release("app:2", 8080), { admitted: [8080], tried: [8080] });
  assert.deepEqual(await release("app:2", 4180), { admitted: [4180], tried: [4180] }, "a label alone applies at once");
});

test("the requests of a route with two ports are counted", () => {
  const entry = `0x1: key=web:8080-3000/${A} use=0 gpc0=7 gpc1=1 gpc2=20`;
  const { routes } = parseCounters(`Pid: 8\n# table: requests\n${entry}\n`);
  assert.deepEqual([...routes.values()], [{ service: "web", domain: A, requests: 7, errors: 1, responseMs: 20 }]);
});
