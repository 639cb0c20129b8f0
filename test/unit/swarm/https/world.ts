/** A simulated swarm with the leader's HTTPS loops. The CA, DNS and the proxies' containers are in memory. */
import assert from "node:assert/strict";
import type { TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSpecSchema, SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { EngineDescriptionSchema } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../src/base/log.ts";
import { sleep } from "../../../../src/base/time/clock.ts";
import { httpsCalls } from "../../../../src/swarm/calls/https-calls.ts";
import { nodeCaller } from "../../../../src/swarm/calls/node-call.ts";
import { portProbeCall } from "../../../../src/swarm/calls/probe-calls.ts";
import { parseCertificate } from "../../../../src/swarm/https/certificate.ts";
import type { CertificateAuthority, HttpsManager } from "../../../../src/swarm/https/context.ts";
import { enableHttps } from "../../../../src/swarm/https/enable.ts";
import type { ProxyConfiguration } from "../../../../src/swarm/https/haproxy.ts";
import { startHttps } from "../../../../src/swarm/https/leader.ts";
import { CaRateLimit } from "../../../../src/swarm/https/lego.ts";
import type { GivenOptions } from "../../../../src/swarm/https/options.ts";
import { httpsStatus } from "../../../../src/swarm/https/status.ts";
import { knownFeatures } from "../../../../src/swarm/specs/feature-table.ts";
import { selfSigned } from "../../../support/https/own-certificate.ts";
import { probedNetwork } from "../../../support/probed-network.ts";
import { swarmOf } from "../support/changes.ts";
import { service } from "../support/world.ts";

export const MINUTE_MS = 60_000;
export const DAY_MS = 1_440 * MINUTE_MS;
const START_MS = 1_700_000_000_000;
const ORDER_MS = 5_000;
export const testDomains = ["a.example.com", "b.example.com", "c.example.com"];
export const nodeIds = ["n1", "n2", "n3"];

/** Certificates are made in real time, so the CA picks from these. They begin 20 days apart. */
const issuable = await Promise.all(
  Array.from({ length: 20 }, (_, index) => selfSigned(testDomains, { from: START_MS + index * 20 * DAY_MS })),
);

export async function httpsWorld(t: TestContext) {
  const world = await swarmOf(t, nodeIds);
  const { clock, control, store } = world;
  let skipped = 0;
  const now = clock.now.bind(clock);
  clock.now = () => now() + skipped;
  const outside = {
    /** Domains that do not lead to the swarm. */
    wrongDns: new Set<string>(),
    /** The leader cannot reach any domain, although the CA can. */
    isBehindNat: false,
    caError: "",
    /** The CA's rate limits: the time at which each domain's ends. */
    limits: new Map<string, number>(),
    /** The leader's resolver remembers that these domains were missing. */
    cachedAsMissing: new Set<string>(),
    orderMs: ORDER_MS,
    refusesAri: false,
    orders: [] as { domain: string; at: number }[],
    /** What each proxy serves, by task. */
    served: new Map<string, ProxyConfiguration>(),
    reloads: 0,
    calls: 0,
    /** Nodes whose calls hang until they time out. */
    silent: new Set<string>(),
    holders: new Map<string, { port: number; holder: string }>(),
    /** The encryption methods that the network between the nodes drops. */
    dropped: new Set<string>(),
  };
  const authority: CertificateAuthority = {
    testDomain: async (domain) =>
      outside.isBehindNat || outside.wrongDns.has(domain) || outside.cachedAsMissing.has(domain)
        ? "no address"
        : undefined,
    async obtain({ domain, current, usesAri, signal }) {
      const parsed = current && parseCertificate(current);
      if (current && typeof parsed === "object" && parsed.facts.notAfter - clock.now() > 30 * DAY_MS) return current;
      outside.orders.push({ domain, at: clock.now() });
      const limitedMs = (outside.limits.get(domain) ?? 0) - clock.now();
      if (limitedMs > 0) throw new CaRateLimit("too many certificates", limitedMs);
      await sleep(clock, outside.orderMs, signal);
      if (outside.wrongDns.has(domain)) throw new Error("urn:ietf:params:acme:error:dns");
      if (outside.caError) throw new Error(outside.caError);
      if (current && usesAri && outside.refusesAri) throw new Error("could not validate ARI 'replaces' field");
      return issuable[Math.floor((clock.now() - START_MS) / (20 * DAY_MS))]?.pem ?? assert.fail("out of certificates");
    },
  };
  const probePorts = probedNetwork((_from, _to, channel) => outside.dropped.has(channel));
  const caller: HttpsManager["caller"] = (nodeId, signal) =>
    nodeCaller(async ({ path, body, timeoutMs }) => {
      outside.calls++;
      if (outside.silent.has(nodeId)) {
        await sleep(clock, timeoutMs, signal);
        throw new Error("request timed out");
      }
      if (path === httpsCalls.portHolders.path) return [outside.holders.get(nodeId) ?? []].flat();
      if (path === portProbeCall.path) return probePorts(portProbeCall.request.parse(body));
      const { taskId, configuration } = httpsCalls.configure.request.parse(body);
      if (configuration) {
        outside.served.set(taskId, configuration);
        outside.reloads++;
      }
      return { hash: outside.served.get(taskId)?.hash ?? "" };
    });
  const start = () => startHttps({ store, control, caller, authority, clock, log: nullLogger });
  let loops = start();
  t.after(() => loops.close());
  const manager: HttpsManager = {
    control,
    caller,
    clock,
    signal: new AbortController().signal,
    readDirectory: async () => ({ termsOfService: "https://ca.example/terms" }),
    accepts: async () => false,
    pinImage: async () => [],
  };
  const describe = (id: string, features: readonly string[], encryption: readonly string[] = []) =>
    store.update((tx) => {
      const node = tx.get("node", id);
      assert.ok(node?.description);
      const plugins = [
        ...features.map((name) => ({ type: "Feature", name })),
        ...encryption.map((name) => ({ type: "Encryption", name })),
        { type: "Manager", name: "skein" },
        { type: "Log", name: "json-file" },
        { type: "Network", name: "overlay" },
      ];
      tx.update("node", {
        ...node,
        description: { ...node.description, engine: create(EngineDescriptionSchema, { plugins }) },
      });
    });
  const features = knownFeatures.map(({ name }) => name);
  for (const id of nodeIds) await describe(id, features);
  const siteSpec = (name: string, domains: string, labels: Record<string, string> = {}, change: object = {}) =>
    service(1, {
      annotations: { name, labels: { "skein.https.3000.domains": domains, ...labels } },
      task: {
        runtime: { case: "container", value: { image: "app" } },
        networks: [{ target: "own" }, { target: "skein-https" }],
      },
      ...change,
    });
  const status = () => httpsStatus(control, clock.now());
  return Object.assign(world, {
    outside,
    manager,
    features,
    describe,
    siteSpec,
    status,
    async enable(options: GivenOptions = {}) {
      const enabling = enableHttps(
        manager,
        { email: "ops@shop.test", directory: "https://ca.example/dir", ...options },
        "",
      );
      enabling.catch(() => {});
      await world.run(MINUTE_MS);
      return await enabling;
    },
    async site(...args: Parameters<typeof siteSpec>) {
      if (!control.named("network", "own"))
        await control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "own" } }));
      return await control.createService(siteSpec(...args));
    },
    secret: (name: string, pem: string, labels = {}) =>
      control.createSecret(create(SecretSpecSchema, { annotations: { name, labels }, data: Buffer.from(pem) })),
    stateOf: (domain: string) => status().domains.find((found) => found.domain === domain),
    /** One file of each running proxy. */
    files: (name: string) =>
      world.running(status().proxyServiceId).map(({ id }) => outside.served.get(id)?.files[name]),
    changeLeader() {
      loops.close();
      loops = start();
    },
    /** Lets time pass in steps of the wall clock, which is cheaper than living through every comparison. */
    async pass(ms: number, stepMs: number) {
      for (let passed = 0; passed < ms; passed += stepMs) {
        skipped += stepMs - 2 * MINUTE_MS;
        await world.run(2 * MINUTE_MS);
      }
    },
  });
}
