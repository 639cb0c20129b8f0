/** The trials on this kernel, and a host that lacks some capabilities beside one that has all. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { missingFeature, rejectionOf } from "../../../src/kernel/feature.ts";
import { capabilityNames, capabilityTrials } from "../../../src/network/support/capabilities.ts";
import { eventually } from "../../support/wait.ts";
import { ipam, spec } from "../../unit/network/fixtures.ts";
import { type TestHost, testLab } from "./lab.ts";

test("this kernel loads the tables of every capability", () => {
  const trial = capabilityTrials();
  assert.deepEqual(
    capabilityNames.flatMap((name) => trial(name) ?? []),
    [],
  );
});

test("real errors of libnftables and of the kernel are told apart, and quote the rule", () => {
  const withRule = (rule: string) =>
    capabilityTrials({
      feature: missingFeature,
      rules: (script) => rejectionOf(script.replace("ip daddr 127.0.0.0/8 iifname @bridges drop", rule)),
    })("bridge");
  assert.equal(withRule("unheard of")?.cause, "library");
  assert.match(withRule("unheard of")?.text ?? "", /libnftables rejects its rules \(.+, at: unheard of\)$/);
  // Only a NAT chain may masquerade.
  assert.equal(withRule("masquerade")?.cause, "kernel");
});

const overlay = (name: string, net: string, vni: string) =>
  spec({
    id: name.padEnd(25, "a"),
    name,
    driver: "overlay",
    attachable: name !== "ingress",
    ingress: name === "ingress",
    options: { "com.docker.network.driver.overlay.vxlanid_list": vni },
    ipam: ipam({ subnet: `${net}.0/24`, gateway: `${net}.1` }),
  });
const [ingress, net] = [overlay("ingress", "10.0.0", "4096"), overlay("net", "10.0.1", "4097")];

async function sandbox(host: TestHost, letter: string, more: object = {}): Promise<string> {
  const [id, dns] = [letter.repeat(64), { servers: [], search: [], options: [] }];
  const names = { hostname: letter, domainname: "" };
  await host.call("createSandbox", { id, mode: "private", ...names, dns, extraHosts: [], ports: [], ...more });
  return id;
}

async function join(host: TestHost, n: number): Promise<void> {
  await host.call("restore", []);
  const place = { bindAddress: host.address, advertiseAddress: host.address, dataPathAddress: host.address };
  await host.call("startCluster", { ...place, dataPathPort: 4789 });
  await host.call("setKeys", [{ key: "1".repeat(32), lamportTime: "1" }]);
  await host.call("setManagers", ["10.98.0.1"]);
  await host.call("create", ingress, { lbAddress: `10.0.0.${n}/24` });
  await host.call("create", net, { lbAddress: `10.0.1.${n}/24` });
}

const missingOn = async (host: TestHost) =>
  (await host.call<{ capability: string; isNeeded: boolean }[]>("missingCapabilities")).map(
    ({ capability, isNeeded }) => `${capability} ${isNeeded ? "needed" : "unused"}`,
  );

test("a host refuses by name what it cannot do, and goes on with the rest", async (t) => {
  await using lab = await testLab(["able", "old", "bare"], "able", {
    old: /@th,64,128|jhash|update @flow/,
    bare: /fib /,
  });
  const [able, old, bare] = lab.hosts as [TestHost, TestHost, TestHost];
  await join(able, 2);
  await join(old, 3);
  const attach = (host: TestHost, id: string, n: number) =>
    host.call("connect", id, { networkId: net.id, name: `c${n}`, aliases: [], ipv4: `10.0.1.${n}/24` });
  const labelled = (labels: object) => ({ policy: { workload: { kind: "container", name: "c" }, labels } });

  await t.test("policy is not advertised and not accepted, and containers without one start", async () => {
    assert.deepEqual([await able.call("enforcesPolicy"), await old.call("enforcesPolicy")], [true, false]);
    const closed = labelled({ "skein.policy.from": "none" });
    await attach(able, await sandbox(able, "a", closed), 10);
    await eventually("the guards are wanted", async () => (await missingOn(old)).includes("guards needed"));
    await assert.rejects(attach(old, await sandbox(old, "b", closed), 11), /does not support network policy/);
    const open = await sandbox(old, "c", labelled({ "skein.flows": "true" }));
    await attach(old, open, 12);
    await assert.rejects(old.call("setPolicy", open, closed.policy), /does not support network policy/);
    assert.deepEqual(await missingOn(old), ["affinity unused", "flows needed", "guards needed", "policy unused"]);
  });

  await t.test("another node's service with client affinity is served without it", async () => {
    const id = await sandbox(able, "d");
    const ingressPorts = [{ name: "", protocol: "tcp", targetPort: 80, publishedPort: 8080 }];
    const service = { id: "web", name: "web", vip: "10.0.0.200", aliases: [], ingressPorts, balance: "client" };
    await able.call("connect", id, {
      networkId: ingress.id,
      name: "web.1.x",
      aliases: [],
      ipv4: "10.0.0.9/24",
      service,
    });
    await able.call("setActivity", id, "active");
    const rules = async (host: TestHost) => (await host.run("nft list table ip skein-mesh", "ingress_sbox")).out;
    for (const host of [able, old]) await eventually("the port", async () => (await rules(host)).includes("10.0.0.9"));
    assert.match(await rules(able), /jhash/);
    assert.doesNotMatch(await rules(old), /jhash/);
    assert.ok((await missingOn(old)).includes("affinity needed"));
  });

  await t.test("without fib there are bridge networks, but no published ports and no overlays", async () => {
    await bare.call("restore", []);
    assert.ok(!(await bare.call<string[]>("drivers")).includes("overlay"));
    assert.deepEqual(await missingOn(bare), ["ports needed", "overlay unused", "mesh unused"]);
    await assert.rejects(
      bare.call("create", net, { lbAddress: "10.0.1.4/24" }),
      /overlay networks: the kernel lacks the module nft_fib_inet\. Run `modprobe nft_fib_inet`/,
    );
    const bridge = (await bare.call<{ id: string; name: string }[]>("list")).find(({ name }) => name === "bridge");
    const connect = (id: string) => bare.call("connect", id, { networkId: bridge?.id, name: id, aliases: [] });
    const ports = [{ protocol: "tcp", containerPort: 80, hostIp: "", hostPort: 80, hostPortEnd: 80 }];
    await assert.rejects(connect(await sandbox(bare, "e", { ports })), /does not support published ports/);
    await connect(await sandbox(bare, "f"));
  });
});
