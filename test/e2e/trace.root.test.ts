/**
 * `skein trace` on a lab that is broken in one way at a time. Each case checks the last sentence and the exit status.
 * Encryption and a full conntrack table need a kernel of their own: test/vm/suite/trace.ts.
 */
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import type { Trace } from "../../src/diagnostics/trace/types.ts";
import * as libc from "../../src/kernel/libc.ts";
import { openNft } from "../../src/kernel/netfilter/nft.ts";
import { openNftTrace } from "../../src/kernel/netfilter/nft-trace.ts";
import { openNetNs } from "../../src/kernel/netns.ts";
import { tcpConnectIn, udpSocketIn } from "../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../support/listener.ts";
import type { NetNs } from "../../src/kernel/types.ts";
import { serveNoNames } from "../interop/support/nxdomain-server.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { skeinDoctor } from "../support/doctor.ts";
import { TestLab } from "../support/lab.ts";
import { assertTrace, filterIn, insertMiddlebox, namespaceOf, runTrace, brokenOffload } from "../support/trace.ts";
import { eventually } from "../support/wait.ts";
import { sockaddr } from "../../src/kernel/sockets/inet.ts";
import { openSocket } from "../../src/network/probes/sender.ts";
import { longOnly } from "../support/long-form.ts";

let lab: TestLab;
const held = new DisposableStack();
/** The namespaces of the two hosts, of the network between them, and of containers. */
let ns: Record<"alpha" | "beta" | "between" | "box" | "far" | "db", NetNs>;

const trace = (...args: string[]) => runTrace(lab, "alpha", ...args);
const docker = (...args: string[]) => lab.ok("alpha", ...args);
const service = (name: string, ...args: string[]) => docker("service", "create", "--detach", "--name", name, ...args);
const container = (host: string, name: string, ...args: string[]) =>
  lab.ok(host, "run", "--detach", "--tty", "--name", name, ...args);
const shell = async (host: string, script: string) => {
  const { code, stderr } = await lab.in(host, "sh", "-ec", script);
  assert.equal(code, 0, stderr);
};
const join = async (host: string, role: string) => {
  const token = await docker("swarm", "join-token", "--quiet", role);
  await lab.ok(
    host,
    "swarm",
    "join",
    "--token",
    token,
    "--advertise-addr",
    lab.host(host).address,
    `${lab.host("alpha").address}:2377`,
  );
};
/** For states that take a moment to come about. */
const becomes = async (status: number, expected: RegExp, attempt: () => ReturnType<typeof trace>) => {
  let last = await attempt();
  const matches = () => last.code === status && expected.test(last.sentence);
  await eventually(`${expected}`, async () => {
    if (!matches()) last = await attempt();
    return matches();
  }).catch((error: Error) => {
    error.message += `\n${last.text}`;
    throw error;
  });
  return last;
};

before(async () => {
  lab = await TestLab.up("trace", "10.156.0.0/24", { names: ["alpha", "beta", "legacy"], dockerd: ["legacy"] });
  held.use(await serveNoNames(lab));
  const between = held.use(insertMiddlebox(lab, "beta"));
  await docker("swarm", "init", "--advertise-addr", lab.host("alpha").address);
  await join("beta", "manager");
  const subnets = ["--ipv6", "--subnet", "10.157.1.0/24", "--subnet", "fd00:157::/64"];
  await docker("network", "create", "--driver", "overlay", "--attachable", ...subnets, "net");
  await docker("network", "create", "--driver", "overlay", "--subnet", "10.157.2.0/24", "backend");
  const published = ["--publish", "8080:80", "--publish", "8081:81", "--publish", "5353:53/udp"];
  await service("db", "--network", "net", "--constraint", "node.hostname==beta", ...published, "skein/hello");
  await service("web", "--network", "net", "--replicas", "2", "--replicas-max-per-node", "1", "skein/hello");
  await service("vault", "--network", "backend", "--replicas", "0", "skein/hello");
  await service("waiting", "--network", "net", "--constraint", "node.labels.gpu==yes", "skein/hello");
  await container("alpha", "box", "--network", "net", "skein/box");
  await container("beta", "far", "--network", "net", "skein/box");
  await becomes(0, /reaches/, () => trace("web", "db:80"));
  await becomes(0, /the other target/, () => trace("box", "web:80"));
  ns = {
    between,
    alpha: held.use(openNetNs(lab.host("alpha").netnsPath)),
    beta: held.use(openNetNs(lab.host("beta").netnsPath)),
    box: held.use(await namespaceOf(lab, "alpha", "box")),
    far: held.use(await namespaceOf(lab, "beta", "far")),
    db: held.use(await namespaceOf(lab, "beta", "db")),
  };
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  held.dispose();
});

test("a working path is seen on both hosts, by name", async () => {
  const found = await trace("box", "db:80");
  assertTrace(found, 0, /^box on alpha reaches db\.1 on beta on port 80\/tcp\. Only the kernel answered: /);
  assert.match(
    found.text,
    /alpha +the probe leaves on eth0, in VXLAN to beta\n +beta +the probe comes in on eth0, in VXLAN from alpha\n/,
  );
  assert.match(found.text, /db\.1 +arrives at port 80\n/);
  assert.match(found.text, /box +pings of 1450 bytes return\n/);
  const { verdict, ways } = JSON.parse((await trace("box", "db:80", "--json")).text) as Trace;
  assert.deepEqual(
    [verdict.status, ways.map(({ target, reaches }) => [target, reaches])],
    ["ok", [["db.1 on beta", true]]],
  );
});

test("a server that accepts no connections is no success", async () => {
  const inFar = (script: string) => lab.ok("beta", "exec", "far", "sh", "-c", script);
  await inFar("httpd -p 7000");
  await lab.ok("beta", "pause", "far");
  const frozen = /^Only the kernel of far on beta answers .* not accepted: the listening process is stopped or paused/;
  assertTrace(await trace("box", "far:7000").finally(() => lab.ok("beta", "unpause", "far")), 1, frozen);
  await inFar("kill -STOP $(pidof httpd)");
  assertTrace(await trace("box", "far:7000").finally(() => inFar("kill -KILL $(pidof httpd)")), 1, frozen);

  using scope = new DisposableStack();
  const listener = openSocket(scope, ns.far, 4, libc.SOCK_STREAM);
  libc.bind(listener, sockaddr("0.0.0.0", 7001));
  libc.listen(listener, 16);
  const client = scope.adopt(tcpConnectIn(ns.far, "127.0.0.1", 7001), (socket) => socket.destroy());
  await once(client, "connect");
  assertTrace(await trace("box", "far:7001"), 1, /not accepted: its accept queue holds 1 connection and/);
});

test("localhost is the client's own container", async () => {
  assertTrace(
    await trace("box", "localhost:5432"),
    1,
    /^In box, localhost is the client's own container, .* use its name/,
  );
});

test("a rule that drops the lookup, and a stray default route, are found on the source's host", async () => {
  {
    using _forwarded = filterIn(ns.alpha, "forward", "udp dport 53 drop");
    using _own = filterIn(ns.alpha, "output", "udp dport 53 drop", "ip");
    assertTrace(
      await trace("box", "api.test:80"),
      1,
      /^The lookup of api\.test .* A firewall on alpha .*`udp dport 53 drop`/,
    );
  }
  await shell(
    "alpha",
    "ip link add stray up type veth peer stray-end; ip link set stray-end up; ip route prepend default dev stray",
  );
  const found = await trace("box", "192.0.2.77:80").finally(() => shell("alpha", "ip link del stray"));
  assertTrace(
    found,
    1,
    /^alpha routes the probe for 192\.0\.2\.77 through stray, ahead of its default route through eth0/,
  );
});

test("a container's first address is that of its overlay network", async () => {
  assert.match(await docker("exec", "box", "ip", "-o", "-4", "addr"), /^1: lo .*\n\d+: eth0 +inet 10\.157\.1\./);
});

test("a follower traces from services, tasks and containers of any node", async () => {
  const task = await lab.ok("alpha", "ps", "--format", "{{.Names}}", "--filter", "name=^web");
  const vip6 = await eventually(
    "db has an IPv6 VIP",
    async () =>
      /fd00:157::\w+/.exec((await lab.try("alpha", "exec", "box", "nslookup", "-type=AAAA", "db")).stdout)?.[0],
  );
  for (const [from, to, expected] of [
    ["web", "db:80", /^web\.\d on \w+ reaches db\.1 on beta on port 80/],
    ["web.2", "db.1:80", /^web\.2 on \w+ reaches db\.1/],
    [task, "db.any:80", /^web\.\d on alpha reaches db\.1/],
    ["box", "far", /^box on alpha reaches far on beta with a ping\.$/],
    ["box", `[${vip6}]:80`, /^box on alpha reaches db\.1 on beta on port 80/],
  ] as const) {
    assertTrace(await runTrace(lab, "beta", from, to), 0, expected);
  }
});

test("servers notice nothing of concurrent TCP and UDP probes, and nothing stays in the kernel", async () => {
  const noticed: string[] = [];
  await using tcp = await tcpListenerIn(ns.db, "0.0.0.0", 5432);
  await using udp = await udpSocketIn(ns.db, "0.0.0.0", 53);
  tcp.on("connection", (socket) => noticed.push("connection") && socket.destroy());
  udp.on("message", (message) => noticed.push(`datagram ${message}`));
  const traces = [
    ["box", "db:5432"],
    ["box", "db:53/udp"],
    ["web", "db:53/udp"],
    ["outside", "alpha:5353/udp"],
  ];
  for (const found of await Promise.all(traces.map((args) => trace(...args)))) {
    assertTrace(found, 0, /reaches db\.1 on beta on port (5432\/tcp|53\/udp)/);
  }
  const { ways } = JSON.parse((await trace("box", "db", "--json")).text) as Trace;
  await using client = await udpSocketIn(ns.box, "0.0.0.0", 0);
  client.send("real", 53, ways[0]?.address);
  await eventually("the server gets a real datagram", async () => noticed.length > 0);
  assert.deepEqual(noticed, ["datagram real"]);
  await eventually("the taps and the table are gone", async () => leftIn(ns.db).length + leftIn(ns.beta).length === 0);
});

test("on a path without loss, the pings that count it cause no nftables trace events", longOnly, async () => {
  using events = openNftTrace(ns.far);
  assertTrace(await trace("box", "far"), 0, /reaches far/);
  const packets = new Set(events.read().map(({ headers }) => headers.toString("hex")));
  // A round has 40 pings. Reading their events would block the daemon, for a time that grows with the cube of the watches.
  assert.ok(packets.size > 0 && packets.size < 40, `${packets.size} packets were traced`);
});

function leftIn(where: NetNs): string[] {
  using nft = openNft(where);
  const sockets = where.run(() => readFileSync("/proc/thread-self/net/packet", "utf8").trim().split("\n").slice(1));
  return [...sockets, ...nft.tables().flatMap(({ name }) => (name.startsWith("trace") ? [name] : []))];
}

const firewalls = [
  [
    "on the source's host",
    "alpha",
    "output",
    "udp dport 4789 drop",
    /^A firewall on alpha drops outgoing UDP port 4789 to beta, in this direction only; allow it on alpha \(see table inet broken\), where chain output has the rule `udp dport 4789 drop`\.$/,
  ],
  [
    "on the target's host",
    "beta",
    "input",
    "udp dport 4789 drop",
    /^A firewall on beta drops incoming UDP port 4789 from alpha.*; allow it on beta/,
  ],
  [
    "between the hosts",
    "between",
    "forward",
    "udp dport 4789 drop",
    /^UDP port 4789 to 10\.156\.0\.12 is lost between the hosts, although pings pass: packets leave alpha and never reach beta; /,
  ],
  [
    "one way, for the reply",
    "between",
    "forward",
    "iifname host udp dport 4789 drop",
    /^The probe arrives at db\.1 on beta, but the path is blocked one way: .* leave beta and never reach alpha; /,
  ],
  [
    "one way, for the probe",
    "between",
    "forward",
    "iifname lab udp dport 4789 drop",
    /leave alpha and never reach beta, in this direction only; /,
  ],
  [
    "inside the target",
    "db",
    "input",
    "tcp dport 80 drop",
    /^A filter inside db\.1 on beta drops incoming packets to port 80\/tcp; .*\(see table inet broken\)/,
  ],
  [
    "inside the target, that resets",
    "db",
    "input",
    "tcp dport 80 reject with tcp reset",
    /^A filter inside db\.1 on beta rejects incoming/,
  ],
  [
    "inside the source",
    "box",
    "output",
    "tcp dport 80 drop",
    /^A filter inside box on alpha drops outgoing packets to port 80\/tcp/,
  ],
  [
    "inside the source, for DNS",
    "box",
    "output",
    "udp dport 53 drop",
    /^box gets no answer from the embedded DNS server/,
  ],
] as const;
for (const [where, place, hook, rule, expected] of firewalls) {
  const isSecondCase = firewalls.find((firewall) => firewall[1] === place)?.[0] !== where;
  test(`a filter ${where}`, isSecondCase ? longOnly : {}, async () => {
    using _ = filterIn(ns[place], hook, rule, place === "between" ? "bridge" : "inet");
    const found = await trace("box", "db:80");
    assertTrace(found, 1, expected);
    assert.equal(/ arrives/.test(found.text), where === "one way, for the reply", found.text);
  });
}

test("a host that cannot be reached at all is not blamed on a firewall", longOnly, async () => {
  using _ = filterIn(ns.between, "forward", "ip protocol icmp drop; udp dport 4789 drop", "bridge");
  const expected =
    /^The probe was last seen as UDP port 4789 to 10\.156\.0\.12: .* get no reply either; possible causes/;
  assertTrace(await trace("box", "db:80"), 1, expected);
});

test("the kernel's counters and settings are the evidence for other losses", longOnly, async () => {
  {
    using _ = await brokenOffload(lab, "alpha", ["beta"]);
    assertTrace(
      await trace("box", "db:80"),
      1,
      /^beta .* wrong checksums \(UdpInCsumErrors rose by \d+\); turn checksum offload off on alpha/,
    );
  }
  {
    using _ = filterIn(ns.between, "forward", "iifname lab udp dport 4789 numgen inc mod 3 1 drop", "bridge");
    assertTrace(await trace("box", "far"), 1, /^Packets are lost between alpha and beta: \d+ of 80 pings/);
  }
  await shell("alpha", "ip rule add iif docker_gwbridge to 10.156.0.79 blackhole");
  assertTrace(
    await trace("box", "10.156.0.79:80"),
    1,
    /last seen in alpha, .* no traced nftables rule dropped it.*; possible causes are a route/,
  );
  await shell("alpha", "ip rule del iif docker_gwbridge to 10.156.0.79 blackhole");
});

test("a success has a note wherever a program could get another result", longOnly, async () => {
  const { address } = lab.host("beta");
  await container(
    "alpha",
    "odd",
    "--network",
    "net",
    "--env",
    "HTTP_PROXY=http://me:secret@proxy:3128",
    "--env",
    "NO_PROXY=far",
    "skein/box",
  );
  await using _ = await tcpListenerIn(ns.far, "0.0.0.0", 5432);
  const found = await becomes(0, /reaches/, () => trace("odd", "far:5432"));
  assert.match(found.text, /note: far also has an IPv6 address, .*: far on beta listens on 0\.0\.0\.0:5432 only/);
  assert.doesNotMatch(found.text, /PROXY/);
  assert.match((await trace("odd", "db:80")).text, /note: HTTP_PROXY is set, .* the proxy proxy:3128 instead/);
  await shell("alpha", `ip link add narrow up mtu 1400 type veth peer name wide; ip route add 192.0.2.0/24 dev narrow`);
  assert.match(
    (await trace("odd", "192.0.2.9:80")).text,
    /note: the container's eth1 has MTU 1500, but the host's narrow has MTU 1400/,
  );
  await shell("alpha", "ip link del narrow");
  await docker("exec", "odd", "sh", "-c", `echo nameserver ${address} >/etc/resolv.conf`);
  assertTrace(await trace("odd", "db:80"), 1, /^odd cannot resolve db: .*its \/etc\/resolv\.conf lacks 127\.0\.0\.11/);
  await docker("rm", "--force", "odd");
});

test("a name that two stacks have, and an outside name on an internal network", longOnly, async () => {
  for (const name of ["blog_cache", "shop_cache"])
    await service(name, "--network", "name=net,alias=cache", "skein/hello");
  await becomes(1, /^cache is the name of blog_cache and shop_cache on network net, so connections go to either/, () =>
    trace("box", "cache:80"),
  );
  await docker("service", "rm", "blog_cache", "shop_cache");
  await docker("network", "create", "--internal", "--subnet", "10.158.2.0/24", "closed");
  await container("alpha", "inside", "--network", "closed", "skein/box");
  assertTrace(await trace("inside", "api.example.com:80"), 1, /^inside is only on internal networks \(closed\)/);
  await docker("rm", "--force", "inside");
});

test("a filter for UDP inside the target", longOnly, async () => {
  await using _server = await udpSocketIn(ns.far, "0.0.0.0", 514);
  using _filter = filterIn(ns.far, "input", "udp dport 514 drop");
  assertTrace(
    await trace("box", "far:514/udp"),
    1,
    /^A filter inside far on beta drops incoming packets to port 514\/udp/,
  );
});

test("an MTU black hole, before one of two tasks", async () => {
  using _ = filterIn(ns.between, "forward", "udp dport 4789 ip length > 1400 drop", "bridge");
  const expected =
    /MTU black hole between alpha and beta drops those over 1400 bytes, and network net sends up to 1500; .*driver\.mtu=1400` \(1 of 2 targets is affected\)/;
  assertTrace(await trace("box", "web:80"), 1, expected);
});

test("nothing listens, or on another port or address", async () => {
  assertTrace(
    await trace("box", "far:5432"),
    1,
    /^The probe arrives, but nothing in far on beta listens on port 5432\/tcp or any other TCP port; /,
  );
  assertTrace(await trace("box", "far:53/udp"), 1, /nothing in far on beta listens on port 53\/udp/);
  assertTrace(
    await trace("box", "db:5432"),
    1,
    /^db\.1 on beta listens on port 80, not on 5432\/tcp; connect to port 80/,
  );
  await using _ = await tcpListenerIn(ns.far, "127.0.0.1", 5432);
  assertTrace(
    await trace("box", "far:5432"),
    1,
    /^far on beta listens on 127\.0\.0\.1:5432 only, .*; make it listen on 0\.0\.0\.0:5432\.$/,
  );
});

test("names that lead nowhere", async () => {
  assertTrace(
    await trace("web", "vault:80"),
    1,
    /^vault is on network backend, but web\.\d is on network net; if they are meant to communicate, run `docker service update --network-add backend web`\.$/,
  );
  assertTrace(
    await trace("box", "dbx:80"),
    1,
    /^The name dbx is unknown on network net or in DNS; check the spelling\.$/,
  );
  assertTrace(
    await trace("box", "waiting:80"),
    1,
    /^waiting has no healthy task: waiting\.1 is pending \(no suitable node \(scheduling constraints/,
  );
  assertTrace(
    await trace("box", "10.157.1.200:80"),
    1,
    /10\.157\.1\.200 is unknown on network net: no container has it/,
  );
  assertTrace(await trace("nobody", "db:80"), 1, /^skein: No such container: nobody/);
  assertTrace(await trace("box", "db:99999"), 1, /the port must be a number from 1 to 65535/);
});

test("an absent host is not blamed on a firewall", longOnly, async () => {
  assertTrace(
    await trace("box", "10.156.0.77:80"),
    1,
    /^10\.156\.0\.77 does not respond to ARP or neighbour discovery from alpha; /,
  );
});

test("from outside to a published port", async () => {
  const found = await trace("outside", "alpha:8080");
  assertTrace(found, 0, /^beta reaches db\.1 on beta on port 80\/tcp through port 8080 of alpha\. /);
  assert.match(found.text, /note: the probe came from beta/);
  assertTrace(
    await trace("outside", "db:8081"),
    1,
    /^Published port 8081 leads to port 81\/tcp of db\.1 on beta, which listens on port 80; run `docker service update --publish-rm 81 --publish-add 8081:80 db`\.$/,
  );
  assertTrace(
    await trace("outside", "beta:9999"),
    1,
    /^beta has no published port 9999\/tcp, and no program listens there/,
  );
  using _ = filterIn(ns.beta, "prerouting", "iifname eth0 tcp dport 8080 drop");
  assertTrace(
    await trace("outside", "beta:8080"),
    1,
    /^A firewall on beta drops packets from alpha to published port 8080\/tcp/,
  );
});

test("an input rule that names a published port", async () => {
  const filter = filterIn(ns.beta, "input", "iifname eth0 tcp dport { 8080, 8081 } drop");
  await eventually("the rule applies", async () => {
    assertTrace(
      await trace("outside", "beta:8080"),
      1,
      /^A firewall on beta drops .* \(see table inet broken\), where chain input has the rule `iifname "eth0" tcp dport \{ 8080, 8081 \} drop`/,
    );
    return true;
  });
  const { stdout } = await skeinDoctor(lab, "alpha");
  filter[Symbol.dispose]();
  assert.match(stdout, /Note: beta drops packets from \S+ to published port 8080, 8081: in table inet broken/);
  assert.doesNotMatch(stdout, /does not forward/);
  await eventually("the rule is gone", async () => {
    assertTrace(await trace("outside", "beta:8080"), 0, /^alpha reaches /);
    return true;
  });
});

test("a subnet that collides with a host route", longOnly, async () => {
  await shell("alpha", "ip route add 10.157.1.128/25 dev eth0");
  assertTrace(
    await trace("box", "10.157.1.200:80"),
    1,
    /^Subnet 10\.157\.1\.0\/24 of network net collides with the route to 10\.157\.1\.128\/25 \(eth0\) on alpha, /,
  );
  await shell("alpha", "ip route del 10.157.1.128/25");
});

test("bridge networks: published ports, isolation and a route that takes the replies", async () => {
  await docker("network", "create", "--subnet", "10.158.1.0/24", "local");
  await container(
    "alpha",
    "site",
    "--network",
    "local",
    "--ip",
    "10.158.1.9",
    "--publish",
    "8090:80",
    "--publish",
    "127.0.0.1:8091:80",
    "skein/hello",
  );
  await becomes(0, /^beta reaches site on alpha on port 80\/tcp through port 8090 of alpha\. /, () =>
    trace("outside", "site:8090"),
  );
  assertTrace(
    await trace("outside", ":8091"),
    1,
    /^site publishes port 8091\/tcp of alpha only at 127\.0\.0\.1, not at /,
  );
  assertTrace(await trace("box", "site:80"), 1, /^site on alpha is on network local, but box is on network net; /);
  assertTrace(
    await trace("site", `${lab.host("beta").address}:8080`),
    0,
    /^site on alpha reaches db\.1 on beta on port 80\/tcp through port 8080 of beta/,
  );
  await shell(
    "alpha",
    "ip link add vpn0 up type veth peer name vpn1; ip link set vpn1 up; ip route add 10.158.1.0/25 dev vpn0",
  );
  assertTrace(
    await trace("site", `${lab.host("beta").address}:8080`),
    1,
    /^Subnet 10\.158\.1\.0\/24 of network local collides with the route to 10\.158\.1\.0\/25 \(vpn0\) on alpha, so packets for 10\.158\.1\.9 leave through vpn0; /,
  );
  await shell("alpha", "ip link del vpn0");
});

test("network policy: the trace ends with the label that decides", async () => {
  await docker("service", "update", "--detach", "--label-add", "skein.policy.80.from=web", "db");
  const reason = "db allows 80 from web \\(skein\\.policy\\.80\\.from\\)";
  await becomes(1, new RegExp(`^Network policy refuses the connection: ${reason}; `), () => trace("box", "db:80"));
  await becomes(0, new RegExp(`; network policy allows it: ${reason}\\. Only the kernel answered`), () =>
    trace("web", "db:80"),
  );
  await docker("service", "update", "--detach", "--label-rm", "skein.policy.80.from", "db");
});

test("a peer that runs Docker is reported as not observed", async () => {
  await join("legacy", "worker");
  await lab.hasIngress("legacy");
  await container("legacy", "old", "--network", "net", "skein/hello");
  const found = await becomes(0, /^box on alpha reaches old on legacy on port 80/, () => trace("box", "old:80"));
  assert.match(found.text, /arrives, as its reply shows.*note: not observed: legacy runs Docker Engine/s);
  assertTrace(
    await trace("box", "old:81"),
    1,
    /^old on legacy or a firewall before it refuses port 81\/tcp \(legacy runs Docker Engine/,
  );
  assertTrace(await trace("box", "old:53/udp"), 2, /with a ping, but UDP port 53 was not probed/);
});

test("a daemon that is killed during a trace leaves nothing behind", async () => {
  using _ = filterIn(ns.between, "forward", "udp dport 4789 drop", "bridge");
  const running = trace("box", "db:53/udp");
  await eventually("the target is watched", async () => leftIn(ns.db).some((one) => one.startsWith("trace")));
  await killDaemon(lab, "beta");
  await eventually("its sockets and table are gone", async () => leftIn(ns.db).length + leftIn(ns.beta).length === 0);
  assertTrace(
    await running,
    1,
    /^The probe leaves alpha and no reply comes back from db\.1 on beta \(beta failed to take part/,
  );
  await ensureDaemon(lab, "beta");
});

test("a worker traces from its own containers, and says what it cannot observe", async () => {
  await eventually("beta is demoted", async () => (await lab.try("alpha", "node", "demote", "beta")).code === 0);
  const found = await becomes(0, /^db\.1 on beta reaches box on host 10\.156\.0\.11 with a ping/, () =>
    runTrace(lab, "beta", "db", "box"),
  );
  assert.match(found.text, /note: not observed: only a manager can observe other hosts/);
  using _ = filterIn(ns.alpha, "input", "udp dport 4789 drop");
  assertTrace(
    await runTrace(lab, "beta", "far", "box"),
    1,
    /^The probe leaves beta and no reply comes back from box .*UDP port 4789 is open in both directions/,
  );
});

test("a host outside a swarm", async () => {
  await lab.ok("beta", "swarm", "leave");
  await container("beta", "alone", "--publish", "8095:81", "skein/hello");
  const found = await becomes(
    1,
    /^Published port 8095 leads to port 81\/tcp of alone on beta, which listens on port 80; publish it as 8095:80\.$/,
    () => runTrace(lab, "beta", "outside", "alone"),
  );
  assert.match(found.text, /note: the probe came from beta itself/);
  assertTrace(
    await runTrace(lab, "beta", "alone", "localhost:80"),
    0,
    /^In alone, localhost is the client's own container, .*\. alone on beta reaches alone on beta on port 80/,
  );
});
