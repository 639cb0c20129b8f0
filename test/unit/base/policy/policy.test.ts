import assert from "node:assert/strict";
import { test } from "node:test";
import { parseIp } from "../../../../src/base/net/address.ts";
import {
  absoluteCaller,
  callerOf,
  relativeCaller,
  STACK_LABEL,
  type Workload,
} from "../../../../src/base/policy/identity.ts";
import { parsePolicy, liftedDirections } from "../../../../src/base/policy/labels.ts";
import { judge, mayResolve, type PolicyPort, serviceSubject } from "../../../../src/base/policy/verdict.ts";
import { labelOfGroup, labelProblem } from "../../../../src/base/labels/validate.ts";

const prefixed = (labels: Record<string, string>) =>
  Object.fromEntries(Object.entries(labels).map(([label, value]) => [`skein.policy.${label}`, value]));
const db = (labels: Record<string, string>) =>
  serviceSubject("shop_db", { [STACK_LABEL]: "shop", ...prefixed(labels) });
const service = (stack: string, name: string): Workload => ({
  kind: "service",
  stack,
  name: stack ? `${stack}_${name}` : name,
});
const api = service("shop", "api");
const tcp = (port: number): PolicyPort => ({ protocol: "tcp", port });
const open = { name: "app", labels: {} };
const deny = { name: "app", labels: { "skein.policy.default": "deny" } };

const inbound = (labels: Record<string, string>, caller: Workload | undefined, port = tcp(5432), network = open) =>
  judge({ caller, callee: db(labels), network, port });

test("each form of caller matches its workloads and no others", () => {
  const workloads: Record<string, Workload | undefined> = {
    api,
    web: service("shop", "web"),
    foreign: service("blog", "api"),
    lone: service("", "api"),
    lookalike: service("", "shop_api"),
    container: { kind: "container", name: "api" },
    unknown: undefined,
  };
  const admitted = (from: string) =>
    Object.keys(workloads).filter((name) => inbound({ from }, workloads[name]).verdict === "allowed");
  assert.deepEqual(admitted("api"), ["api"]);
  assert.deepEqual(admitted("blog/api"), ["foreign"]);
  assert.deepEqual(admitted("shop/*"), ["api", "web"]);
  assert.deepEqual(admitted("/api"), ["lone"]);
  assert.deepEqual(admitted("container:api web,\n/shop_api"), ["api", "web", "lookalike", "container"]);
  assert.deepEqual(admitted("blog_api shop_web"), ["web", "foreign"], "the names that Skein prints");
  assert.deepEqual(admitted("none"), []);
  assert.deepEqual(admitted("*"), Object.keys(workloads));
  for (const workload of [...Object.values(workloads), service("shop", "none")].filter((one) => one !== undefined)) {
    for (const stack of ["shop", ""]) {
      const from = relativeCaller(callerOf(workload), stack);
      assert.notEqual(from, "none");
      assert.equal(absoluteCaller(from, stack), callerOf(workload));
    }
  }
});

test("a verdict names the narrowest label that decides it", () => {
  const labels = { from: "backup", "5000-6000.from": "api", "5432.from": "api", "53/udp.from": "web" };
  const sentence = (...call: Parameters<typeof inbound>) => `${inbound(...call).verdict}: ${inbound(...call).reason}`;
  assert.equal(sentence(labels, api), "allowed: shop_db allows 5432 from api (skein.policy.5432.from)");
  assert.equal(
    sentence(labels, service("shop", "web")),
    "refused: shop_db allows 5432 from api (skein.policy.5432.from)",
  );
  assert.equal(
    sentence(labels, service("shop", "backup")),
    "allowed: shop_db allows every port from backup (skein.policy.from)",
  );
  assert.deepEqual(
    [4999, 5000, 6000, 6001].map((port) => inbound(labels, api, tcp(port)).verdict),
    ["refused", "allowed", "allowed", "refused"],
  );
  assert.equal(
    sentence({ "5432.from": "api" }, api, { protocol: "udp", port: 5432 }),
    "refused: shop_db has no from label for 5432/udp; it allows 5432 from api (skein.policy.5432.from)",
  );
  assert.equal(inbound({ "5432.from": "api" }, api, { protocol: "ping" }).verdict, "allowed");
  assert.equal(inbound({ "5432.from": "api" }, api, { protocol: "other" }).verdict, "refused");
});

test("the network's default applies only without a from label, and audit mode refuses nothing", () => {
  assert.deepEqual(inbound({ to: "none" }, api), {
    verdict: "allowed",
    label: "",
    reason: "shop_db has no from label",
  });
  assert.equal(inbound({}, api, tcp(1), deny).verdict, "refused");
  assert.equal(inbound({}, api, tcp(1), deny).label, "skein.policy.default");
  assert.equal(inbound({ from: "api" }, api, tcp(1), deny).verdict, "allowed");
  assert.equal(inbound({ mode: "audit" }, api, tcp(1), deny).verdict, "audited");
  assert.equal(inbound({ mode: "audit", from: "none" }, api).verdict, "audited");
  assert.equal(inbound({ mode: "audit", from: "api" }, api).verdict, "allowed");
});

const outbound = (to: string, address: string, more = {}) =>
  judge({ caller: db({ to }), address: parseIp(address), port: tcp(443), ...more }).verdict === "allowed";

test("internet leaves out private, link-local, metadata and the host's own addresses", () => {
  const closed = ["10.1.2.3", "172.16.0.1", "172.31.255.255", "192.168.0.1", "169.254.169.254", "100.100.100.200"];
  const closed6 = ["::1", "fd00:ec2::254", "fe80::1", "ff02::1", "::ffff:10.0.0.1", "64:ff9b::a00:1"];
  for (const address of [...closed, ...closed6, "127.0.0.1", "0.0.0.0", "224.0.0.1", "255.255.255.255"]) {
    assert.equal(outbound("internet", address), false, address);
  }
  for (const address of ["203.0.113.5", "172.32.0.1", "100.128.0.1", "2001:db8::1"]) {
    assert.equal(outbound("internet", address), true, address);
    assert.equal(outbound("internet", address, { isHost: true }), false, address);
  }
  assert.equal(outbound("internet, 10.0.0.0/8", "10.1.2.3"), true);
  assert.deepEqual([outbound("fd00::5", "fd00::5"), outbound("fd00::5", "fd00::6")], [true, false]);
});

test("names match exactly or below a wildcard, and other names do not resolve", () => {
  const to = "API.example.com., *.example.org";
  const cases = {
    "api.example.com": true,
    "a.b.example.org": true,
    "A.Example.ORG.": true,
    "example.org": false,
    "badexample.org": false,
    "x.api.example.com": false,
    "a.example.org.test": false,
  };
  for (const [name, isAllowed] of Object.entries(cases)) {
    assert.equal(outbound(to, "203.0.113.5", { names: [name] }), isAllowed, name);
    assert.equal(mayResolve(db({ to }).policy, name), isAllowed, name);
  }
  assert.equal(outbound(to, "203.0.113.5"), false);
  assert.deepEqual(
    ["internet", "0.0.0.0/0", "10.0.0.0/8", "none"].map((to) => mayResolve(db({ to }).policy, "example.com")),
    [true, true, false, false],
  );
});

test("a label that is not understood has a problem, allows nothing and closes the service", () => {
  const bad = {
    from: ["", "api none", "a/b/c", "*/api", "container:", 'x" accept', "api;", "é"],
    to: ["", "db", "Internet", "10.0.0.256", "10.0.0.0/33", "*", "*.com.*", "https://example.com", "example.com:443"],
  };
  for (const [direction, values] of Object.entries(bad)) {
    for (const value of values) {
      const { from, to } = parsePolicy(prefixed({ [direction]: value }), "shop");
      assert.match([...from, ...to][0]?.problem ?? "", /^invalid value of label/, value);
      assert.deepEqual([from.length, to.length], direction === "from" ? [1, 0] : [0, 1]);
    }
  }
  for (const port of ["0", "65536", "080", "90-80", "53/icmp", "http", "80,443", ""]) {
    assert.match(inbound({ [`${port}.from`]: "*" }, api).reason, /not understood: invalid port/, port);
  }
  for (const [label, value] of Object.entries({ "5432.form": "*", mode: "permissive", From: "*", default: "deny" })) {
    const labels = { [label]: value };
    assert.equal(inbound(labels, api).verdict, "refused");
    assert.equal(judge({ caller: db(labels), address: parseIp("203.0.113.5"), port: tcp(443) }).verdict, "refused");
  }
});

test("misspelt prefixes are recognized, and other labels are not", () => {
  for (const label of [
    "skein.polcy.from",
    "skien.policy.to",
    "skein.policies.from",
    "skein-policy.from",
    "Skein.Policy",
    "com.skein.policy.from",
    "io.skein.policy.5432.from",
    "x-skein-policy-to",
  ]) {
    assert.ok(labelOfGroup({ [label]: "" }, "skein.policy"), label);
  }
  for (const label of [
    "skein.publish.80.proxy",
    "skein.flows",
    "com.example.policy",
    "policy",
    "skein.placement.stay",
  ]) {
    assert.ok(!labelOfGroup({ [label]: "" }, "skein.policy"), label);
  }
});

test("a caller that can never match is refused, unless the label had it already", () => {
  const problem = (from: string, before = "") =>
    labelProblem("service", prefixed({ from }), prefixed({ from: before }));
  for (const word of ["10.0.0.0/8", "10.0.1.5", "web.1", "shop/api.example.com"]) {
    assert.match(problem(`api, ${word}`) ?? "", /^invalid value of label skein\.policy\.from: /, word);
    assert.equal(problem(`api, ${word}`, word), undefined, word);
  }
  assert.equal(problem("shop_api my.stack/api container:a.b"), undefined);
});

test("a direction is lifted when its last label goes, or by audit mode", () => {
  const both = { "80.from": "api", to: "none" };
  const lifted = (before: Record<string, string>, after: Record<string, string>) =>
    liftedDirections(prefixed(before), prefixed(after)).join();
  assert.deepEqual(
    [lifted(both, {}), lifted(both, { to: "internet" }), lifted(both, { ...both, mode: "audit" })],
    ["from,to", "from", "from,to"],
  );
  assert.deepEqual([lifted({}, both), lifted({ ...both, mode: "audit" }, {}), lifted(both, both)], ["", "", ""]);
});
