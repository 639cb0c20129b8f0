/** Skein on hosts where other programs share its sysctls and tables. */
import assert from "node:assert/strict";
import { rmSync } from "node:fs";
import { test } from "node:test";
import type { NetworkSpec, PortBinding } from "../../../src/network/types.ts";
import { useIptables } from "../../support/iptables.ts";
import { eventually } from "../../support/wait.ts";
import { spec } from "../../unit/network/fixtures.ts";
import { routerAdvertisement, type TestHost, testLab } from "./lab.ts";

const id = (letter: string) => letter.repeat(64);
const pin = (letter: string) => letter.repeat(12);

async function container(host: TestHost, letter: string, networkId: string, ports: PortBinding[] = []) {
  await host.call("createSandbox", {
    id: id(letter),
    mode: "private",
    hostname: pin(letter),
    domainname: "",
    extraHosts: [],
    ports,
    dns: { servers: [], search: [], options: [] },
  });
  await host.call("connect", id(letter), { networkId, name: `c-${letter}`, aliases: [] });
  await host.call("setActivity", id(letter), "active");
}

const published = (port: number): PortBinding => ({
  protocol: "tcp",
  containerPort: 80,
  hostIp: "",
  hostPort: port,
  hostPortEnd: port,
});
const serve = (host: TestHost, letter: string) =>
  host.run(
    `setsid socat TCP-LISTEN:80,fork,reuseaddr SYSTEM:'echo hello' >/dev/null 2>&1 & echo $! >> ${host.netnsDir}.pids`,
    pin(letter),
  );
const stopServing = (host: TestHost) => host.run(`xargs -r kill < ${host.netnsDir}.pids`);
const ask = (address: string, port: number) =>
  `socat -t5 -T5 - TCP:${address}:${port},connect-timeout=2 </dev/null 2>/dev/null`;

test("br_netfilter is left unchanged; on or off, published ports work and containers are isolated", async () => {
  await using lab = await testLab(["h1"], "frames");
  const [host] = lab.hosts;
  assert.ok(host);
  const frames = "net.bridge.bridge-nf-call-iptables";
  const state = async () => (await host.run(`sysctl -n ${frames}`)).out.trim();
  if (!/^[01]$/.test(await state())) return; // This kernel has none.
  await host.call("restore", []);
  const open = spec({ id: id("1"), name: "open", driver: "bridge" });
  const apart = spec({
    id: id("2"),
    name: "apart",
    driver: "bridge",
    options: { "com.docker.network.bridge.enable_icc": "false" },
  });
  await host.call<NetworkSpec>("create", open);
  await host.call<NetworkSpec>("create", apart);
  await container(host, "a", open.id, [published(8001)]);
  await container(host, "b", apart.id, [published(8002)]);
  await container(host, "c", apart.id);
  for (const one of ["a", "b"]) await serve(host, one);
  const [, address = ""] = /inet ([\d.]+)/.exec((await host.run("ip -4 addr show eth0", pin("b"))).out) ?? [];
  for (const way of ["1", "0", "1"]) {
    await host.run(`sysctl -qw ${frames}=${way}`);
    await host.call("reconcile");
    assert.equal(await state(), way, "it stays as it was");
    const answers = async (from: string, port: number): Promise<string> =>
      (await host.run(ask(host.address, port), pin(from))).out;
    assert.equal(await answers("a", 8001), "hello\n", `${way}: its own published port`);
    assert.equal(await answers("b", 8002), "hello\n", `${way}: its own, on a network that keeps containers apart`);
    assert.equal(await answers("c", 8002), "hello\n", `${way}: a neighbour's`);
    assert.equal((await host.run(ask(address, 80), pin("c"))).out, "", `${way}: what is not published`);
    // Turning it off must not break isolation before the daemon notices.
    if (way === "1") {
      await host.run(`sysctl -qw ${frames}=0`);
      assert.equal((await host.run(ask(address, 80), pin("c"))).out, "", "the sysctl alone opens nothing");
    }
  }
  await stopServing(host);
});

test("a host with forwarding off forwards only for Skein's networks, and keeps its default route", async () => {
  await using lab = await testLab(["h1", "h2"], "route");
  const [host, far] = lab.hosts;
  assert.ok(host && far);
  // A second link, which puts the host between two unrelated machines.
  await host.run("sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.eth0.accept_ra=1 net.ipv6.conf.eth0.disable_ipv6=0");
  await host.run(`ip link add eth1 type veth peer name eth1 netns ${lab.dir}/hosts/h2`);
  await host.run("ip addr add 10.99.0.1/24 dev eth1; ip link set eth1 up");
  await far.run("ip addr add 10.99.0.2/24 dev eth1; ip link set eth1 up; ip route add 10.98.0.254 via 10.99.0.1");
  await lab.client("ip route add 10.99.0.0/24 via 10.98.0.1");
  const passes = async () => (await lab.client("ping -c1 -W1 10.99.0.2")).code === 0;
  const policy = async () => /policy (\w+)/.exec((await host.run("nft list chain ip filter FORWARD")).out)?.[1];
  const defaultRoute = async () => (await host.run("ip -6 route show default")).out;
  await eventually("the router advertisement is accepted", async () => {
    await lab.client(routerAdvertisement("sw"));
    return (await defaultRoute()).includes("proto ra");
  });

  await host.call("restore", []);
  assert.equal((await host.run("sysctl -n net.ipv4.ip_forward")).out, "1\n");
  const six = spec({ id: id("3"), name: "six", driver: "bridge", enableIPv6: true });
  await host.call<NetworkSpec>("create", six);
  await container(host, "d", six.id);
  assert.equal((await host.run("ping -c1 -W2 10.98.0.254", pin("d"))).code, 0, "our networks' packets pass");
  assert.equal((await host.run("ping -c1 -W2 10.99.0.2", pin("d"))).code, 0, "to every link");
  assert.equal(await passes(), false, "unrelated packets do not");
  assert.equal(await policy(), "drop");

  assert.equal((await host.run("sysctl -n net.ipv6.conf.all.forwarding")).out, "1\n");
  assert.match(await defaultRoute(), /proto ra/, "the route from before");
  await host.run("ip -6 route flush default");
  await lab.client(routerAdvertisement("sw"));
  await eventually("the advertised default route", async () => (await defaultRoute()).includes("proto ra"));

  await host.run("nft 'add chain ip filter FORWARD { policy accept; }'");
  await host.call("reconcile");
  assert.equal(await passes(), true, "the operator's policy is respected");
  await host.run("nft flush ruleset");
  await host.call("reconcile");
  assert.equal(await passes(), false, "a flushed ruleset is not a policy change");
  await host.kill();
  await host.run("nft delete table ip filter");
  await host.start();
  await host.call("restore", [id("d")]);
  assert.equal(await passes(), false, "nor while no daemon ran");
});

for (const variant of ["nft", "legacy"] as const) {
  test(`DOCKER-USER of iptables-${variant} comes first from the start and after a restore, and keeps its rules`, async () => {
    using _ = useIptables(variant);
    await using lab = await testLab(["h1"], variant);
    const [host] = lab.hosts;
    assert.ok(host);
    const sh = async (command: string) => {
      const { code, out } = await host.run(command);
      assert.equal(code, 0, out);
      return out;
    };
    const isOpen = async (port: number) => (await lab.client(ask(host.address, port))).out === "hello\n";
    const jumpsFirst = /^-P FORWARD \w+\n-A FORWARD -j DOCKER-USER\n(?!.*DOCKER-USER)/s;
    const rule = "-A DOCKER-USER -i eth0 -p tcp -m conntrack --ctorigdstport 8081 -j REJECT --reject-with tcp-reset";

    await sh(`iptables -N DOCKER-USER && iptables ${rule} && iptables -A FORWARD -j DOCKER-USER`);
    await sh("iptables -I FORWARD -j ACCEPT && sysctl net.ipv4.ip_forward=0");
    await host.call("restore", []);
    for (const program of ["iptables", "ip6tables"]) assert.match(await sh(`${program} -S FORWARD`), jumpsFirst);
    assert.match(await sh("iptables -S FORWARD"), /^-P FORWARD DROP/);
    if (variant === "legacy") assert.doesNotMatch(await sh("nft list tables"), /filter/);

    const network = spec({ id: id("4"), name: "walled", driver: "bridge" });
    await host.call("create", network);
    await container(host, "e", network.id, [published(8080), published(8081)]);
    await using servers = new AsyncDisposableStack();
    servers.defer(async () => void (await stopServing(host)));
    await serve(host, "e");
    await eventually("the other port is open", () => isOpen(8080));
    assert.equal(await isOpen(8081), false);

    const saved = ["*filter", ":FORWARD DROP [0:0]", ":DOCKER-USER - [0:0]", rule, "COMMIT"];
    await sh(`echo '${saved.join("\n")}' | iptables-restore -w`);
    await eventually("the other port is open again", () => isOpen(8080));
    assert.equal(await isOpen(8081), false);
    assert.equal(await sh("iptables -w -S DOCKER-USER"), `-N DOCKER-USER\n${rule}\n`);

    // A firewall that reloads deletes the chain, and creates it again later.
    const deleteChains = "printf '*filter\\n:FORWARD DROP [0:0]\\nCOMMIT\\n' | iptables-restore -w";
    await sh(`nft add table inet firewalld_policy_drop && ${deleteChains}`);
    await host.call("reconcile");
    await sh("iptables -w -N DOCKER-USER && nft delete table inet firewalld_policy_drop");
    await host.call("reconcile");
    assert.match(await sh("iptables -w -S FORWARD"), jumpsFirst);
    await sh(deleteChains);
    await eventually("the chain returns", async () => jumpsFirst.test(await sh("iptables -w -S FORWARD")));

    await host.call("removeSandbox", id("e"));
    await host.call("remove", network.id);
    assert.doesNotMatch(await sh("iptables -S FORWARD"), /br-/);

    await sh("iptables -w -I FORWARD -i wg0 -j ACCEPT");
    await host.call("reconcile");
    const before = await sh("iptables -S FORWARD");
    assert.match(before, /^-P .*\n-A FORWARD -i wg0/, "a rule that is inserted later stays ahead");
    // As netfilter-persistent does.
    await sh('saved=$(iptables-save); echo "$saved" | iptables-restore');
    await host.call("reconcile");
    assert.equal(await sh("iptables -S FORWARD"), before);
  });
}

for (const variant of ["nft", "legacy"] as const) {
  test(`a final reject in FORWARD of iptables-${variant} counts as the policy, unless an upgraded host relies on it`, async () => {
    using _ = useIptables(variant);
    await using lab = await testLab(["h1"], `end-${variant}`);
    const [host] = lab.hosts;
    assert.ok(host);
    const sh = async (command: string) => {
      const { code, out } = await host.run(command);
      assert.equal(code, 0, out);
    };
    const isOpen = async (port: number) => (await lab.client(ask(host.address, port))).out === "hello\n";
    const reject = "-A FORWARD -j REJECT --reject-with icmp-host-prohibited";
    const load = (...rules: string[]) =>
      sh(
        `echo '${["*filter", ":FORWARD ACCEPT", ":DOCKER-USER -", ...rules, "COMMIT"].join("\n")}' | iptables-restore -w`,
      );
    const restart = async (settings = {}, isUpgrade = false) => {
      await host.kill();
      if (isUpgrade) rmSync(`${lab.dir}/h1-state/forwarding.json`);
      await host.start(settings);
      await host.call("restore", [id("f")]);
    };
    const warnings = async () => JSON.stringify(await host.call("firewallDifferences"));

    await load("-A FORWARD -p tcp -m conntrack --ctorigdstport 8081 -j REJECT", reject);
    await host.call("restore", []);
    const network = spec({ id: id("5"), name: "rented", driver: "bridge" });
    await host.call("create", network);
    await container(host, "f", network.id, [published(8080), published(8081)]);
    await using servers = new AsyncDisposableStack();
    servers.defer(async () => void (await stopServing(host)));
    await serve(host, "f");
    await eventually("the port is open", () => isOpen(8080));
    assert.equal((await host.run("ping -c1 -W2 10.98.0.254", pin("f"))).code, 0);
    assert.equal(await isOpen(8081), false, "a rule for particular traffic applies");
    assert.deepEqual(await host.call("reconcile"), []);

    const ours = `-A FORWARD -o br-${pin("5")} -m comment --comment skeind -j ACCEPT`;
    for (const rules of [
      ['-A FORWARD -m comment --comment "the end" -j DROP', "-A FORWARD -i wg0 -j ACCEPT", ours],
      [":refuse -", "-A refuse -m limit --limit 1/min -j LOG", "-A refuse -j REJECT", "-A FORWARD -j refuse"],
    ]) {
      await load(...rules);
      await eventually(`the port is open with ${rules}`, () => isOpen(8080));
    }
    await sh("iptables -w -I FORWARD -j REJECT");
    await host.call("reconcile");
    assert.equal(await isOpen(8080), false, "a reject ahead of DOCKER-USER stops containers, as under Docker");

    await load();
    await restart({}, true);
    await load(reject);
    await restart();
    assert.ok(await isOpen(8080), "the host had no such rule at its upgrade");
    assert.equal(await warnings(), "[]");

    await restart({}, true);
    await load(reject);
    await restart();
    assert.equal(await isOpen(8080), false, "the host had one");
    await eventually("the rule is reported", async () => (await warnings()).includes("firewall-stricter"));
    await restart({ isDenialPolicy: true });
    assert.ok(await isOpen(8080));
    await load(reject);
    await restart();
    assert.ok(await isOpen(8080), "the setting is needed only once");
  });
}
