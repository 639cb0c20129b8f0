/** `skein trace` against causes from public reports. None may get a wrong cause, or a success without a note. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { openNetNs } from "../../src/kernel/netns.ts";
import { TestLab } from "../support/lab.ts";
import { filterIn, runTrace } from "../support/trace.ts";
import { eventually } from "../support/wait.ts";
import { Outside, outside } from "../e2e/policy/outside.ts";
import { type Box, World } from "../e2e/policy/world.ts";

let lab: TestLab;
let world: World;
let internet: Outside;
let server: Box;
let clients = 0;

before(async () => {
  lab = await TestLab.up("faults", "10.173.0.0/24", { names: ["a", "b"] });
  internet = await Outside.create(lab);
  world = new World(lab);
  await lab.swarm();
  await world.docker("network", "create", "-d", "overlay", "--attachable", "net");
  const options = ["--name=api", "--network=net", "--constraint=node.hostname==a", "--publish=8081:8080"];
  await world.docker("service", "create", "-d", "--no-resolve-image", ...options, "skein/box", "sleep", "1d");
  server = await world.task("a", "api");
});
after(async () => {
  for (const one of [world, internet]) one?.[Symbol.dispose]();
  await lab?.[Symbol.asyncDispose]();
});

async function client(...options: string[]) {
  const name = `client${++clients}`;
  const dns = options.some((one) => one.startsWith("--dns=")) ? [] : ["--dns=10.175.0.53"];
  await lab.ok("b", "run", "-d", `--name=${name}`, "--network=net", ...dns, ...options, "skein/box", "sleep", "1d");
  const box = await world.container("b", name);
  await eventually(
    "the client reaches the server",
    async () => (await box.tcp(server.on("net").ipv4, 8080, 1000)) === "open",
  );
  return { name, box };
}

async function onHost(script: string): Promise<void> {
  const { code, stderr } = await lab.in("b", "sh", "-ec", script);
  assert.equal(code, 0, stderr);
}

async function assertNamed(from: string, to: string, expected: RegExp): Promise<void> {
  const { text } = await runTrace(lab, "a", from, to);
  const said = text.split("\n").filter((line, at, all) => line.startsWith("note:") || at === all.length - 2);
  assert.match(said.join("\n"), expected, text);
}

test("a search domain and ndots hide a service's name (moby 41819)", async () => {
  const { name } = await client("--dns-search=example.com", "--dns-option=ndots:1");
  await assertNamed(name, "api:443", /search domain.* api\.example\.com.*hides .*api on network net/s);
});

test("the client holds the server's address too (moby 32742)", async () => {
  const { name, box } = await client();
  await box.sh(`ip addr add ${server.on("net").ipv4}/32 dev eth0`);
  await assertNamed(name, "tasks.api:8080", /has that address itself/);
});

test("lookups of a service wait for a dead upstream, by a search domain (moby 32622)", async () => {
  const { name } = await client("--dns=10.175.0.99", "--dns-search=server3", "--dns-option=ndots:2");
  await assertNamed(name, "tasks.api:8080", /tasks\.api\.server3.*DNS server 10\.175\.0\.99/);
});

test("a firewall drops the lookup of a service's name with a search domain", async () => {
  const { name } = await client("--dns-search=server3", "--dns-option=ndots:2");
  using host = openNetNs(lab.host("b").netnsPath);
  using _ = filterIn(host, "forward", "udp dport 53 drop");
  await assertNamed(name, "tasks.api:8080", /The lookup of tasks\.api\.server3 .*`udp dport 53 drop`/);
});

test("a name is only in the host's /etc/hosts (swarm-cronjob 115)", async () => {
  await onHost(`echo ${outside.intranet} nas >/run/hosts; mount -n --bind /run/hosts /etc/hosts`);
  await assertNamed((await client()).name, "nas:443", /only in the host's \/etc\/hosts/);
});

test("a cloud image's catch-all reject in the forward chain (reports on Docker 28)", async () => {
  const { name } = await client();
  using host = openNetNs(lab.host("b").netnsPath);
  using _ = filterIn(host, "forward", "reject with icmp type host-prohibited", "ip");
  await assertNamed(name, `${outside.api}:443`, /chain forward has the rule `reject/);
});

test("the DNS server of a VPN that is down (reports on Docker 28 with Tailscale)", async () => {
  await assertNamed((await client("--dns=10.175.0.99")).name, "api.example.com:443", /DNS server 10\.175\.0\.99/);
});

test("the client has no ephemeral port left (for-mac 1132)", async () => {
  const { name, box } = await client();
  await box.sh("echo 40000 40009 >/proc/sys/net/ipv4/ip_local_port_range");
  for (let port = 0; port < 10; port++) await box.connect(outside.api, 443).catch(() => {});
  await assertNamed(name, `${outside.api}:443`, /ip_local_port_range/);
});

test("a stale neighbour entry for a reused address (libnetwork 962)", async () => {
  const { name, box } = await client();
  await box.sh(`ip neigh replace ${server.on("net").ipv4} lladdr 02:42:00:00:00:99 dev eth0 nud permanent`);
  await assertNamed(name, "tasks.api:8080", /neighbour entry .*02:42:00:00:00:99/);
});

test("a VPN's routing rule takes the containers' packets (rhc-ose 60)", async () => {
  const { name } = await client();
  await onHost(`ip link add vpn0 up arp off type veth peer name vpn1; ip link set vpn1 up; ip addr add 10.176.0.2/32 dev vpn0
    ip route add ${outside.api} dev vpn0 table 52; ip rule add lookup 52`);
  await assertNamed(name, `${outside.api}:443`, /through vpn0/);
  await onHost("ip rule del lookup 52; ip link del vpn0");
});

test("a node was closed to the routing mesh on purpose, and forgotten (ops.tips)", async () => {
  await onHost("nft insert rule inet operator skein-user meta l4proto tcp ct original proto-dst 8081 drop");
  await assertNamed("outside", "b:8081", /chain skein-user has the rule `.* 8081 drop`/);
});

test("another VXLAN device holds the data path port", async () => {
  await using own = await TestLab.up("vxport", "10.179.0.0/24", { names: ["a"] });
  assert.equal((await own.in("a", "sh", "-ec", "ip link add cni0 up type vxlan dstport 4789 external")).code, 0);
  await own.ok("a", "swarm", "init", "--advertise-addr", own.host("a").address);
  await own.ok("a", "network", "create", "-d", "overlay", "net");
  await own.ok("a", "service", "create", "-d", "--no-resolve-image", "--name=web", "--network=net", "skein/hello");
  await eventually("the task's error names the device", async () => {
    const errors = await own.ok("a", "service", "ps", "--no-trunc", "--format={{.Error}}", "web");
    return errors.includes("UDP port 4789, which overlay networks need, is in use by VXLAN device cni0");
  });
});
