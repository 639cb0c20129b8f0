/** What `skein https enable` and the writes of services and secrets refuse. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  EndpointSpec_ResolutionMode,
  NetworkSpecSchema,
  NodeSpec_Availability,
  SecretSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { oneOffRequest, oneOffSpec } from "../../../../src/api/swarm/one-off-spec.ts";
import { httpsFindings } from "../../../../src/diagnostics/health/https-findings.ts";
import { disableHttps, planHttps } from "../../../../src/swarm/https/enable.ts";
import { httpsWarnings } from "../../../../src/swarm/https/warnings.ts";
import { networkIdsOf } from "../../../../src/swarm/policy/specs.ts";
import { versionOf } from "../../../../src/swarm/store/objects.ts";
import { httpsUnderDocker } from "../../../../src/takeover/swarm/skein-only.ts";
import { selfSigned } from "../../../support/https/own-certificate.ts";
import { service } from "../support/world.ts";
import { httpsWorld, MINUTE_MS, nodeIds } from "./world.ts";

const A = "a.example.com";

test("enable needs free ports, and changes nothing otherwise", async (t) => {
  const world = await httpsWorld(t);
  const { control, outside } = world;
  await world.describe("n2", []);
  const options = { email: "ops@shop.test" };
  await assert.rejects(planHttps({ ...world.manager, accepts: async () => true }, options), /a program has it on n2/);
  assert.match(
    (await planHttps(world.manager, options)).warnings.join(),
    /no proxy and no task with a domain runs on n2/,
  );
  outside.holders.set("n3", { port: 443, holder: "the program nginx (PID 7)" });
  await assert.rejects(world.enable(), /port 443 on every node, but the program nginx \(PID 7\) has it on n3/);
  outside.holders.clear();
  const other = await world.deploy("traefik", 0, {
    endpoint: { ports: [{ publishedPort: 80, targetPort: 80, publishMode: 1 }] },
  });
  await assert.rejects(world.enable(), /port 80, which service traefik publishes/);
  await control.removeService(other.id);
  assert.deepEqual([control.services(), control.internalSecrets(""), control.networks().length], [[], [], 1]);

  const { serviceId } = await world.enable();
  assert.deepEqual(
    world
      .wanted(serviceId)
      .map(({ nodeId }) => nodeId)
      .sort(),
    ["n1", "n3"],
  );
});

test("repeating enable keeps omitted options and the account, and replaces no proxy unless its spec changes", async (t) => {
  const world = await httpsWorld(t);
  const { serviceId } = await world.enable({ trustedProxies: ["192.0.2.9/24"], image: "haproxy:3.2.1" });
  const proxies = () =>
    world
      .running(serviceId)
      .map(({ id }) => id)
      .sort();
  const before = [proxies(), world.files("haproxy.cfg")];
  await world.enable({ email: "new@shop.test" });
  assert.deepEqual([proxies(), world.files("haproxy.cfg")], before);
  assert.equal(world.files("trusted.map")[0], "192.0.2.0/24 yes\n");
  await world.enable({ trustedProxies: [], image: "", constraints: ["node.hostname==n1"] });
  assert.deepEqual(world.files("trusted.map"), [""]);
  const bad = {
    email: ["", "a/../b@shop.test", "-x@shop.test", "a@b", "YOUR-EMAIL"],
    directory: ["http://ca.example/dir", "ca"],
    directoryCa: ["text"],
    image: ["UPPER case"],
    constraints: [["role"]],
    trustedProxies: [["10.0.0.0/33"], ["any\n"]],
  };
  for (const [name, values] of Object.entries(bad))
    for (const value of values)
      await assert.rejects(planHttps(world.manager, { [name]: value }), { code: "invalid" }, name);
});

test("a trusted range excludes the nodes and the proxy's networks, unless they are listed exactly", async (t) => {
  const world = await httpsWorld(t);
  const { control, store } = world;
  await store.update((tx) => {
    for (const [index, id] of nodeIds.entries()) {
      const node = tx.get("node", id);
      assert.ok(node?.status);
      tx.update("node", { ...node, status: { ...node.status, addr: `172.16.0.${index + 1}` } });
    }
  });
  await world.enable({ trustedProxies: ["10.0.0.0/8", "172.16.0.0/12", "172.16.0.2"] });
  const subnets = control.networks().map(({ ipam }) => `${ipam?.configs[0]?.subnet} no`);
  const nodes = ["172.16.0.1/32 no", "172.16.0.2/32 yes", "172.16.0.3/32 no"];
  assert.equal(subnets.length, 2);
  assert.deepEqual(
    world.files("trusted.map")[0]?.trim().split("\n"),
    ["10.0.0.0/8 yes", "172.16.0.0/12 yes", ...subnets, ...nodes].sort(),
  );
});

test("the network gets the first encryption that passes between all nodes", async (t) => {
  const cases = [
    { dropped: [], wanted: "wireguard" },
    { dropped: ["wireguard"], wanted: "esp" },
    { dropped: ["wireguard", "esp"], wanted: "none" },
  ];
  for (const { dropped, wanted } of cases) {
    const world = await httpsWorld(t);
    for (const id of nodeIds) await world.describe(id, world.features, ["esp", "wireguard"]);
    world.outside.dropped = new Set(dropped);
    const { encryption, reason } = await world.enable();
    assert.equal(encryption, wanted);
    assert.match(
      reason,
      wanted === "none" ? /^WireGuard: UDP port 51872 of n1 is not reachable from n2, n3, and .*; ESP/ : /^$/,
    );
    assert.deepEqual([world.control.services().length, world.control.networks().length], [1, 2]);
  }
});

test("with WireGuard as the default, the network has it without a probe, and so do the networks of users", async (t) => {
  const world = await httpsWorld(t);
  await assert.rejects(world.control.setWireguardByDefault(true), /the kernel lacks WireGuard on n1, n2, n3/);
  for (const id of nodeIds) await world.describe(id, world.features, ["wireguard"]);
  await world.control.setWireguardByDefault(true);
  world.outside.dropped = new Set(["wireguard"]);
  assert.equal((await world.enable()).encryption, "wireguard");
  const { spec } = await world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "new" } }));
  assert.equal(spec?.driverConfig?.options.encrypted, "wireguard");
});

test("a service that the proxy could not serve is refused, with the remedy", async (t) => {
  const world = await httpsWorld(t);
  const { control } = world;
  const unattached = () => world.deploy("web", 1, {}, { "skein.https.80.domains": A });
  await assert.rejects(unattached(), /HTTPS is not enabled; run 'skein https enable/);
  await world.enable();
  await assert.rejects(unattached(), /add --network skein-https.*external: true/);
  const shop = await world.site("shop", A);
  await assert.rejects(
    world.site("copy", "A.Example.com."),
    /domain a\.example\.com is already in use by service shop/,
  );
  await assert.rejects(world.site("two", "b.example.com", { "skein.https.81.domains": "b.example.com" }), /two ports/);
  await assert.rejects(
    world.site("rr", "b.example.com", {}, { endpoint: { mode: EndpointSpec_ResolutionMode.DNSRR } }),
    /mode vip/,
  );
  await assert.rejects(
    world.site("job", "b.example.com", {}, { mode: { case: "globalJob", value: {} } }),
    /a job cannot/,
  );
  await assert.rejects(
    world.site("typo", "b.example.com", { "skein.https.80.domain": A }),
    /did you mean skein\.https\.\[PORT\.\]domains/,
  );
  await assert.rejects(
    control.createService(service(1, { task: world.siteSpec("x", A).task })),
    /only for services with a label/,
  );
  const marked = create(NetworkSpecSchema, {
    annotations: { name: "mine", labels: { "skein.https.network": "true" } },
  });
  await assert.rejects(control.createNetwork(marked), /only for a network named skein-https/);

  assert.match(httpsUnderDocker(world.store.view)[0]?.problem ?? "", /HTTPS would stop working for a\.example\.com/);
  await disableHttps(control);
  assert.match(httpsWarnings(shop, control).join(), /not served until/);
  await world.update(shop, ({ annotations }) => delete annotations?.labels["skein.https.3000.domains"]);
  await world.update(shop, () => {}, true);
});

test("a one-off of a service with a domain claims no domain, and stays off the proxy's network", async (t) => {
  const world = await httpsWorld(t);
  const { control } = world;
  await world.enable();
  const shop = await world.site("shop", A);
  const spec = oneOffSpec(shop, oneOffRequest({}, ""), "once", control.named("network", "skein-https")?.id);
  assert.deepEqual(networkIdsOf((await control.createService(spec)).spec), [control.named("network", "own")?.id]);
  assert.equal(world.status().domains.length, 1);
});

test("an own certificate must be usable, needs no order, and follows its stack's secret", async (t) => {
  const world = await httpsWorld(t);
  const { control } = world;
  await world.enable();
  const [own, next] = [
    await selfSigned([A], { from: world.clock.now() }),
    await selfSigned(["*.example.com"], { from: world.clock.now() }),
  ];
  const stack = { "com.docker.stack.namespace": "shop" };
  const site = (domain: string) => world.site("shop_web", domain, { ...stack, "skein.https.certificate": "tls" });
  await assert.rejects(site(A), /secret tls does not exist/);
  const secret = await world.secret("shop_tls", own.pem, stack);
  await assert.rejects(site("b.example.com"), /is not for b\.example\.com/);
  await site(A);
  await assert.rejects(control.removeSecret(secret.id), /in use by the following service: shop_web/);
  assert.deepEqual(control.contentUses().get(secret.id), { services: ["shop_web"], rollbacks: [], releases: [] });
  const replace = (pem: string) =>
    control.updateSecret(
      secret.id,
      versionOf(secret),
      create(SecretSpecSchema, { annotations: secret.spec?.annotations, data: Buffer.from(pem) }),
    );
  await assert.rejects(replace(next.cert + own.key), /certificate of service shop_web.*key does not belong/);
  await replace(next.pem);
  await world.run(MINUTE_MS);
  const served = [...world.outside.served.values()].map(({ files }) => Object.values(files).includes(next.pem));
  assert.deepEqual([served, world.outside.orders], [[true, true, true], []]);
});

test("the proxy's network cannot be a service's only one", async (t) => {
  const world = await httpsWorld(t);
  await world.enable();
  const refusal = /also needs an overlay network of its own/;
  const task = { runtime: { case: "container", value: { image: "app" } }, networks: [{ target: "skein-https" }] };
  await assert.rejects(world.site("alone", A, {}, { task }), refusal);
  const shop = await world.site("shop", A);
  await assert.rejects(
    world.update(shop, (spec) => spec.task?.networks.shift()),
    refusal,
  );
  await world.update(shop, ({ annotations }) => delete annotations?.labels["skein.https.3000.domains"]);
  await assert.rejects(
    world.update(shop, (spec) => spec.task?.networks.shift()),
    refusal,
  );
});

test("constraints that leave no proxy are refused, and the loss of the last proxy is a finding", async (t) => {
  const world = await httpsWorld(t);
  const { serviceId } = await world.enable();
  await world.site("shop", A);
  const codes = () => httpsFindings(world.status()).map(({ code }) => code);
  await assert.rejects(world.enable({ constraints: ["node.labels.edge==true"] }), /no ready.*node\.labels\.edge==true/);
  assert.deepEqual([world.running(serviceId).length, codes()], [3, []]);
  await world.enable({ constraints: ["node.hostname==n2"] });
  const node = world.control.node("n2");
  assert.ok(node?.spec);
  await world.control.updateNode("n2", versionOf(node), { ...node.spec, availability: NodeSpec_Availability.DRAIN });
  await world.run(MINUTE_MS);
  assert.deepEqual(codes(), ["https-proxy-down"]);
  await assert.rejects(world.enable(), /no ready and active node/);
  await world.enable({ constraints: [] });
  assert.deepEqual(codes(), []);
});
