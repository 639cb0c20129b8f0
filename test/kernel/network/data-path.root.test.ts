/** Tunnel endpoints on hosts whose advertised address is not that of their network interface. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { RefusedTunnels } from "../../../src/network/inspect/types.ts";
import { eventually } from "../../support/wait.ts";
import { ipam, spec } from "../../unit/network/fixtures.ts";
import { type TestHost, testLab } from "./lab.ts";

const keys = [{ key: "1".repeat(32), lamportTime: "101" }];
const net = spec({
  id: "net1aaaaaaaaaaaaaaaaaaaaa",
  name: "net1",
  driver: "overlay",
  options: { "com.docker.network.driver.overlay.vxlanid_list": "4097" },
  ipam: ipam({ subnet: "10.0.1.0/24", gateway: "10.0.1.1" }),
});
const sandbox = (n: number) => String(n).repeat(64);
const pin = (n: number) => String(n).repeat(12);

/** Joins the swarm's network as host `n` of two, with a container on it. */
async function join(
  host: TestHost,
  n: number,
  place: { bindAddress: string; advertiseAddress: string },
  first: string,
) {
  await host.call("restore", []);
  await host.call("startCluster", { ...place, dataPathAddress: place.advertiseAddress, dataPathPort: 4789 });
  await host.call("setKeys", keys);
  await host.call("setManagers", [first]);
  await host.call("create", net, { lbAddress: `10.0.1.${n + 1}/24` });
  await host.call("createSandbox", {
    id: sandbox(n),
    mode: "private",
    hostname: pin(n),
    domainname: "",
    extraHosts: [],
    ports: [],
    dns: { servers: [], search: [], options: [] },
  });
  await host.call("connect", sandbox(n), {
    networkId: net.id,
    name: `c${n}`,
    aliases: [],
    ipv4: `10.0.1.${10 + n}/24`,
  });
  await host.call("setActivity", sandbox(n), "active");
}

const reaches = async (host: TestHost, n: number, to: string) =>
  (await host.run(`ping -c1 -W1 ${to} >/dev/null`, pin(n))).code === 0;

test("behind a cloud's public addresses, each translated to a private one, containers reach each other", async () => {
  await using lab = await testLab(["h1", "h2"], "nat");
  const [h1, h2] = lab.hosts;
  assert.ok(h1 && h2);
  // The bridge acts as the cloud's gateway, with one-to-one NAT in both directions.
  const made = await lab.client(`nft -f - <<'EOF'
table ip cloud {
  chain to {
    type nat hook prerouting priority dstnat
    dnat to ip daddr map { 203.0.113.1 : 10.98.0.1, 203.0.113.2 : 10.98.0.2 }
  }
  chain from {
    type nat hook postrouting priority srcnat
    ct status dnat snat to ip saddr map { 10.98.0.1 : 203.0.113.1, 10.98.0.2 : 203.0.113.2 }
  }
}
EOF`);
  assert.equal(made.code, 0, made.out);
  await join(h1, 1, { bindAddress: h1.address, advertiseAddress: "203.0.113.1" }, "203.0.113.1");
  await join(h2, 2, { bindAddress: h2.address, advertiseAddress: "203.0.113.2" }, "203.0.113.1");
  await eventually("the other container answers", () => reaches(h1, 1, "10.0.1.12"));
  assert.ok(await reaches(h2, 2, "10.0.1.11"));
  const { out } = await h1.run("ip -d link show vxlan0; bridge fdb show dev vxlan0", "1-net1aaaaaa");
  assert.match(out, /local 10\.98\.0\.1 /, "sent from the address that the host has");
  assert.match(out, /dst 203\.0\.113\.2 /, "to the one that the other is known by");
  assert.deepEqual(await h1.call("refusedTunnels"), { strangers: 0, elsewhere: 0, from: [] });
});

test("an address on the loopback device works from any interface; refused packets are reported", async () => {
  await using lab = await testLab(["h1", "h2"], "lo");
  const [h1, h2] = lab.hosts;
  assert.ok(h1 && h2);
  const own = ["192.0.2.1", "192.0.2.2"] as const;
  for (const [index, host] of [h1, h2].entries()) {
    await host.run(`ip addr add ${own[index]}/32 dev lo`);
    await host.run(`ip route add ${own[1 - index]} via ${lab.hosts[1 - index]?.address} src ${own[index]}`);
    await join(host, index + 1, { bindAddress: own[index] ?? "", advertiseAddress: own[index] ?? "" }, own[0]);
  }
  await eventually("the other container answers", () => reaches(h1, 1, "10.0.1.12"));
  assert.ok(await reaches(h2, 2, "10.0.1.11"));

  // A foreign host on the link, and a container that sends to the host's tunnel endpoint.
  await lab.client(`ip route add ${own[0]} via ${h1.address}`);
  const probe = `for i in 1 2 3; do echo x | socat -u - UDP:${own[0]}:4789; done`;
  await lab.client(probe);
  await h1.run(probe, pin(1));
  assert.deepEqual(await h1.call<RefusedTunnels>("refusedTunnels"), {
    strangers: 3,
    elsewhere: 3,
    from: [{ host: "10.98.0.254", packets: 3 }],
  });
});

test("tunnel packets may arrive on a second interface of the same switch, but not on one of another network", async () => {
  await using lab = await testLab(["h1", "h2"], "flux");
  const [h1, h2] = lab.hosts;
  assert.ok(h1 && h2);
  const sh = async (host: TestHost, command: string) => {
    const { code, out } = await host.run(command);
    assert.equal(code, 0, out);
    return out.trim();
  };
  await sh(h2, `ip link add eth1 type veth peer name second netns ${lab.dir}/hosts/switch`);
  await sh(h2, `ip link add eth2 type veth peer name eth2 netns ${lab.dir}/hosts/h1`);
  await sh(h2, "ip link add eth3 link eth0 type macvlan");
  await lab.client("ip link set second master sw up");
  await sh(h1, "ip link set eth2 up");
  for (const n of [1, 2, 3]) await sh(h2, `ip addr add 10.97.${n}.2/24 dev eth${n} && ip link set eth${n} up`);
  for (const device of ["all", "eth1", "eth2", "eth3"]) await sh(h2, `sysctl net.ipv4.conf.${device}.rp_filter=0`);
  for (const [index, host] of lab.hosts.entries())
    await join(host, index + 1, { bindAddress: host.address, advertiseAddress: host.address }, h1.address);
  await eventually("the other container answers", () => reaches(h1, 1, "10.0.1.12"));
  const refused = async () => (await h2.call<RefusedTunnels>("refusedTunnels")).elsewhere;
  const sendTo = async (device: string, through: string) => {
    const mac = await sh(h2, `ip -br link show ${device} | grep -oE '(..:){5}..'`);
    await sh(h1, `ip neigh replace ${h2.address} lladdr ${mac} dev ${through} nud permanent`);
    await sh(h1, `ip route replace ${h2.address} dev ${through} src ${h1.address}`);
    return await reaches(h1, 1, "10.0.1.12");
  };
  for (const device of ["eth1", "eth3"]) assert.ok(await sendTo(device, "eth0"), device);
  assert.equal(await refused(), 0);
  assert.equal(await sendTo("eth2", "eth2"), false);
  assert.ok((await refused()) > 0);

  // The second interface moves to another network.
  await lab.client("ip link set second nomaster");
  for (let pass = 0; pass < 2; pass++) await h2.call("reconcile");
  assert.match(await sh(h2, "nft list chain inet skein-tunnels input"), /iifname != (\{ )?"eth3"( \})? fib/);
});
