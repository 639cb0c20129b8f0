/**
 * Containers that control their own networking: with sysctls, with CAP_NET_ADMIN, by sharing another container's
 * namespace, or by having no network. `--docker` runs the tests against Docker Engine.
 */
import assert from "node:assert/strict";
import { afterEach, before, test } from "node:test";
import dns from "dns-packet";
import { openNetNs } from "../../../src/kernel/netns.ts";
import { udpSocketIn } from "../../../src/kernel/sockets/socket.ts";
import { ask } from "../../../bench/support/api.ts";
import { control, type EngineHost, skipControl } from "../../support/engine.ts";
import { ensureDaemon, killDaemon } from "../../support/faults.ts";
import { eventually } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

let host: EngineHost;
before(async () => {
  host = await useLab();
  await host.docker("network", "create", "--subnet", "10.148.1.0/24", "front");
  await host.docker("network", "create", "--internal", "--subnet", "10.148.2.0/24", "inner");
  await host.docker("network", "create", "--ipv6", "--subnet", "10.148.3.0/24", "--subnet", "fd00:148::/64", "six");
});
afterEach(() => host.clear());

const start = (name: string, ...flags: string[]) =>
  host.docker("run", "-d", "--name", name, ...flags, "alpine", "sleep", "1000");
const sh = (name: string, script: string) => host.docker("exec", name, "sh", "-c", script);
const devices = async (name: string) =>
  (await sh(name, "ls /sys/class/net")).split("\n").filter((one) => /^eth/.test(one));

async function startByApi(name: string, body: object, version = "1.41"): Promise<void> {
  const config = { Image: "alpine", Cmd: ["sleep", "1000"], ...body };
  await ask(host.host("host"), "POST", `/v${version}/containers/create?name=${name}`, config);
  await host.docker("start", name);
}

/** Each function reconciles these containers' namespaces with their desired state, as the daemon does every 30 s. */
const comparisons: readonly ((...names: string[]) => Promise<unknown>)[] = [
  async (...names) => {
    for (const name of names) await host.docker("network", "connect", "inner", name);
  },
  async () => {
    if (control) return;
    await killDaemon(host, "host");
    await ensureDaemon(host, "host");
  },
];

test("a container's network sysctls keep their initial values", async () => {
  const sysctls = {
    "net.ipv4.ip_forward": "0",
    "net.ipv4.ip_unprivileged_port_start": "1024",
    "net.ipv6.conf.all.disable_ipv6": "0",
  };
  await start("tuned", "--network", "front", ...Object.entries(sysctls).map(([key, one]) => `--sysctl=${key}=${one}`));
  for (const compare of comparisons) {
    await compare("tuned");
    const now = await sh("tuned", `sysctl -n ${Object.keys(sysctls).join(" ")} net.ipv6.conf.default.disable_ipv6`);
    assert.deepEqual(now.split("\n"), [...Object.values(sysctls), "0"]);
  }
  assert.match(await sh("tuned", "cat /etc/hosts"), /^::1\tlocalhost /m);
});

test("without an IPv6 network a container has ::1, and localhost reaches a server on IPv4", skipControl, async () => {
  await start("loop", "--network", "front");
  await sh("loop", "httpd -p 127.0.0.1:81 -h /etc && httpd -p [::1]:82 -h /etc");
  const check = async () => {
    await sh("loop", "busybox wget -qO- http://localhost:81/hosts && busybox wget -qO- http://[::1]:82/hosts");
    assert.deepEqual((await sh("loop", "ip addr")).match(/inet6 \S+/g), ["inet6 ::1/128"]);
    assert.equal(await sh("loop", "grep ^::1 /etc/hosts"), "::1\tip6-localhost ip6-loopback");
  };
  await check();
  await host.docker("network", "connect", "six", "loop");
  assert.match(await sh("loop", "cat /etc/hosts"), /^::1\tlocalhost /m);
  await host.docker("network", "disconnect", "six", "loop");
  await check();
});

test("a container that disables IPv6 has no IPv6 address or AAAA record", skipControl, async () => {
  await start("four", "--network", "six", "--sysctl", "net.ipv6.conf.all.disable_ipv6=1");
  await start("both", "--network", "six");
  await comparisons[0]?.("four");
  assert.equal(await host.inspect("four", "{{.NetworkSettings.Networks.six.GlobalIPv6Address}}"), "");
  assert.doesNotMatch(await sh("four", "ip addr"), /inet6/);
  assert.match(await sh("both", "nslookup both 2>&1; true"), /fd00:148::/);
  assert.doesNotMatch(await sh("both", "nslookup four 2>&1; true"), /fd00:148::/);
});

test("network changes made with CAP_NET_ADMIN are preserved, whichever process has the capability", async () => {
  const vpn = "ip route replace default via 10.148.1.99; ip link set eth0 mtu 1280";
  await start("itself", "--network", "front", "--cap-add", "net_admin");
  await sh("itself", vpn);
  await start("served", "--network", "front");
  await host.docker("run", "--rm", "--network", "container:served", "--privileged", "alpine", "sh", "-c", vpn);
  await start("entered", "--network", "front");
  await host.docker("exec", "--privileged", "entered", "sh", "-c", vpn);
  await start("renamed", "--network", "front", "--cap-add", "NET_ADMIN");
  await sh("renamed", "ip link set eth0 down; ip link set eth0 name wan; ip addr flush dev wan; ip link set wan up");
  const names = ["itself", "served", "entered"];
  for (const compare of comparisons) {
    await compare(...names, "renamed");
    for (const name of names) {
      assert.match(await sh(name, "ip route; ip link show eth0"), /^default via 10\.148\.1\.99 .*mtu 1280/s, name);
    }
    assert.deepEqual(await devices("renamed"), ["eth1"]);
    assert.doesNotMatch(await sh("renamed", "ip addr show wan"), /inet /);
  }
  await sh("itself", "ping -c1 -W5 served.inner");
});

test("changes that the host makes to a container's network are still repaired", skipControl, async () => {
  await start("plain", "--network", "front");
  await start("admin", "--network", "front", "--cap-add", "NET_ADMIN");
  const pin = await host.inspect("plain", "{{.NetworkSettings.SandboxKey}}");
  assert.equal((await host.in("host", "nsenter", `--net=${pin}`, "ip", "route", "del", "default")).code, 0);
  await comparisons[0]?.("plain");
  assert.match(await sh("plain", "ip route"), /^default via 10\.148\.1\.1 /);

  const index = await sh("admin", "cat /sys/class/net/eth0/iflink");
  const outer = new RegExp(`^${index}: (\\w+)@`, "m").exec((await host.in("host", "ip", "link")).stdout)?.[1] ?? "";
  assert.equal((await host.in("host", "ip", "link", "del", outer)).code, 0);
  await comparisons[0]?.("admin");
  await eventually("the device is recreated", async () =>
    /^default via 10\.148\.1\.1 /.test(await sh("admin", "ip route")),
  );
});

test("a request with networks and no network mode is not also attached to the default bridge", async () => {
  await startByApi("kept-in", {
    MacAddress: "02:42:00:00:01:49",
    NetworkingConfig: { EndpointsConfig: { inner: {} } },
  });
  assert.deepEqual(await devices("kept-in"), ["eth0"]);
  assert.doesNotMatch(await sh("kept-in", "ip route"), /default/);
  assert.equal(await sh("kept-in", "cat /sys/class/net/eth0/address"), "02:42:00:00:01:49");
});

test("NetworkDisabled leaves a container only its loopback, in every mode", async () => {
  for (const NetworkMode of ["default", "host"]) {
    await startByApi(`off-${NetworkMode}`, { NetworkDisabled: true, HostConfig: { NetworkMode } });
    assert.deepEqual(await devices(`off-${NetworkMode}`), []);
    await sh(`off-${NetworkMode}`, "ping -c1 -W5 127.0.0.1");
  }
});

test("a container that shares another's namespace can be joined and linked to", async () => {
  await start("first", "--hostname", "db.example.test");
  await start("second", "--network", "container:first");
  await start("third", "--network", "container:second");
  const address = await host.inspect("first", "{{.NetworkSettings.Networks.bridge.IPAddress}}");
  assert.ok((await sh("third", "ip addr; cat /etc/hosts")).includes(`${address}\tdb.example.test db`));
  await start("client", "--link", "third:sql");
  assert.match(await sh("client", "grep -w sql /etc/hosts"), new RegExp(`^${address}\\tsql db\\.example\\.test `));
});

test("a sidecar's image may expose ports; it shares the other container's hostname and can be updated", async () => {
  await host.docker("create", "--name", "maker", "alpine", "true");
  await host.docker("commit", "-c", "EXPOSE 80", "-c", "VOLUME data", "maker", "server");
  await start("vpn");
  await host.docker("run", "-d", "--name", "web", "--network", "container:vpn", "server", "sleep", "1000");
  assert.equal(await sh("web", "hostname && grep -c ' /data ' /proc/mounts"), `${await sh("vpn", "hostname")}\n1`);
  await host.docker("update", "--restart", "always", "web");
  await start("named", "--uts", "host");
  await host.docker("update", "--restart", "always", "named");
});

test("exposed ports are listed once each, however they are written", skipControl, async () => {
  await startByApi("wide", {
    ExposedPorts: { "80": {}, "80/tcp": {}, "53/UDP": {}, "7000-7002/tcp": {}, "7001-7002": {}, http: {} },
  });
  const [listed] = JSON.parse((await ask(host.host("host"), "GET", "/containers/json")).text);
  const ports = listed.Ports.map(({ PrivatePort, Type }: Record<string, string>) => `${PrivatePort}/${Type}`);
  assert.deepEqual(ports, ["53/udp", "80/tcp", "7000/tcp", "7001/tcp", "7002/tcp"]);
});

test("a container in host, none or container mode lists no ports", async () => {
  await start("own", "--expose", "80");
  await host.docker("commit", "own", "exposing");
  await start("on-host", "--network", "host", "-p", "80:80");
  await start("alone", "--network", "none", "-p", "80:80");
  await host.docker("run", "-d", "--name", "guest", "--network", "container:own", "exposing", "sleep", "1000");
  const listed = await host.docker("ps", "--format", "{{.Names}}={{.Ports}}");
  assert.deepEqual(listed.split("\n").sort(), ["alone=", "guest=", "on-host=", "own=80/tcp"]);
  assert.equal(await host.docker("ps", "--filter", "expose=80", "--format", "{{.Names}}"), "own");
  const ports = (name: string) => host.inspect(name, "{{json .NetworkSettings.Ports}}");
  assert.deepEqual(await Promise.all(["on-host", "alone", "guest"].map(ports)), ["{}", "{}", "{}"]);
  await host.docker("network", "disconnect", "bridge", "own");
  assert.equal(await ports("own"), "{}");
  await host.docker("network", "connect", "front", "own");
  assert.equal(await ports("own"), '{"80/tcp":null}');
});

test("on a local network a waiting client sees its peer exit; a connection outlives a disconnect", async () => {
  const fixed = ["--network", "front", "--ip", "10.148.1.200"];
  await host.docker("run", "-d", "--name", "server", ...fixed, "alpine", "nc", "-l", "-p", "80", "-e", "cat");
  await eventually("it listens", async () => (await sh("server", "netstat -ltn")).includes(":80"));
  const talk = "mkfifo /in; nc server 80 <>/in >/out";
  await host.docker("run", "-d", "--name", "client", "--network", "front", "alpine", "sh", "-c", talk);
  const isEchoed = async (word: string) => {
    await sh("client", `until [ -p /in ]; do sleep 0.05; done; echo ${word} >/in`);
    await eventually(`${word} comes back`, async () => (await sh("client", "cat /out")).includes(word));
  };
  await isEchoed("first");
  await host.docker("network", "disconnect", "front", "server");
  await host.docker("network", "connect", "--ip", "10.148.1.200", "front", "server");
  await isEchoed("second");
  await host.docker("kill", "server");
  await eventually("the connection is closed", async () => {
    const { code, stdout } = await host.attempt("exec", "client", "netstat", "-tn");
    if (code === 0) return !stdout.includes("ESTABLISHED");
    return (await host.inspect("client", "{{.State.Status}}")) === "exited";
  });
});

test("a link on a user-defined network follows its container through connect and disconnect", async () => {
  await start("early", "--network", "front", "--link", "late:sql");
  await start("late", "--network", "front");
  await sh("early", "ping -c1 -W5 sql");
  await host.docker("network", "connect", "--link", "late:backup", "inner", "early");
  await host.docker("network", "connect", "inner", "late");
  await host.docker("network", "connect", "six", "late");
  await host.docker("network", "connect", "--link", "late:third", "six", "early");
  await host.docker("network", "disconnect", "front", "late");
  await sh("early", "ping -c1 -W5 backup && ping -4 -c1 -W5 third && ! grep sql /etc/hosts");
});

test("a link is a DNS name for the linking container only, also after a daemon restart", async () => {
  const address = async (asker: string, name: string) =>
    /Address: (10\.148\.1\.\d+)/.exec(await sh(asker, `nslookup -type=a ${name} 127.0.0.11; true`))?.[1];
  await start("bystander", "--network", "front", "--ip", "10.148.1.7");
  await start("asker", "--network", "front", "--link", "late:Store", "--link", "cache:bystander");
  await start("late", "--network", "front", "--ip", "10.148.1.8");
  await start("other", "--network", "front", "--ip", "10.148.1.9", "--network-alias", "cache");
  for (const compare of comparisons) {
    assert.equal(await address("asker", "store"), "10.148.1.8");
    assert.equal(await address("asker", "bystander"), "10.148.1.9");
    assert.equal(await address("other", "bystander"), "10.148.1.7");
    await compare("asker");
  }
  assert.equal(await address("asker", "store.front"), "10.148.1.8");
});

test(
  "a MAC address is reported before the start, and applies on a network that is named by a short id",
  skipControl,
  async () => {
    const id = await host.docker("network", "inspect", "-f", "{{.Id}}", "front");
    const mac = "02:42:00:00:01:48";
    await startByApi("fixed", { MacAddress: mac, HostConfig: { NetworkMode: id.slice(0, 10) } });
    assert.equal(await sh("fixed", "cat /sys/class/net/eth0/address"), mac);
    await host.docker("stop", "-t0", "fixed");
    assert.equal(await host.inspect("fixed", "{{.NetworkSettings.Networks.front.MacAddress}}"), mac);
  },
);

test("an allocated port never collides with one that the container specifies", skipControl, async () => {
  await start("one", "-p", "80");
  const next = Number(/:(\d+)$/m.exec(await host.docker("port", "one", "80"))?.[1]) + 1;
  await start("two", "-p", "80", "-p", `${next}:8080`);
  assert.match(await host.docker("port", "two", "8080"), new RegExp(`:${next}$`, "m"));
});

test("a loopback DNS server is the container's, or otherwise the host's", skipControl, async () => {
  await start("asker", "--network", "front", "--dns", "127.0.0.2", "--dns", "127.0.0.1");
  using made = new DisposableStack();
  const { pid } = host.state.init;
  const serve = async (namespace: string, data: string) => {
    const socket = await udpSocketIn(made.use(openNetNs(namespace)), "127.0.0.1", 53);
    made.defer(() => socket.close());
    socket.on("message", (bytes, { address, port }) => {
      const answers = [{ type: "A", name: "x.test", data } as const];
      socket.send(dns.encode({ ...dns.decode(bytes), type: "response", answers }), port, address);
    });
  };
  await serve(`/proc/${pid}/ns/net`, "192.0.2.1");
  assert.match(await sh("asker", "nslookup -type=a x.test."), /192\.0\.2\.1/);
  await serve(`/proc/${pid}/root${await host.inspect("asker", "{{.NetworkSettings.SandboxKey}}")}`, "192.0.2.2");
  assert.match(await sh("asker", "nslookup -type=a x.test."), /192\.0\.2\.2/);
});

test("an IPv6 subnet of a bridge without IPv6 is not used", async () => {
  await host.docker("network", "create", "--subnet", "10.148.9.0/24", "--subnet", "fd00:148:9::/64", "dormant");
  await start("plain", "--network", "dormant");
  assert.deepEqual((await sh("plain", "ip addr show eth0")).match(/inet6? \S+/g), ["inet 10.148.9.2/24"]);
});

test("a container that has left all its networks can be connected to the none network", async () => {
  await start("apart", "--network", "front");
  await assert.rejects(host.docker("network", "connect", "none", "apart"), /private \(none\) mode/);
  await host.docker("network", "disconnect", "front", "apart");
  await host.docker("network", "connect", "none", "apart");
  await host.docker("restart", "-t", "0", "apart");
  assert.equal(await host.inspect("apart", "{{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}}"), "none");
  assert.deepEqual(await devices("apart"), []);
});
