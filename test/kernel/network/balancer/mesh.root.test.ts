/** The routing mesh with real packets. */
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { Socket } from "node:net";
import { test } from "node:test";
import { subnetsOf } from "../../../../src/base/net/publish-labels.ts";
import { openConntrack } from "../../../../src/kernel/netfilter/conntrack.ts";
import { hasKernelFeature, missingFeature } from "../../../../src/kernel/feature.ts";
import * as libc from "../../../../src/kernel/libc.ts";
import { openRtnl } from "../../../../src/kernel/rtnl.ts";
import { tcpConnectIn, udpSocketIn } from "../../../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../../../support/listener.ts";
import { readSysctl, writeSysctl } from "../../../../src/kernel/sysctl.ts";
import { meshHostTable } from "../../../../src/network/balancer/mesh-host.ts";
import { meshSandboxTable } from "../../../../src/network/balancer/mesh-sandbox.ts";
import { planMeshTask } from "../../../../src/network/balancer/mesh-task.ts";
import { bridgesOf } from "../../../../src/network/plan/bridges.ts";
import { bridgeFirewall } from "../../../../src/network/plan/firewall.ts";
import { replaceScript } from "../../../../src/network/plan/nft-table.ts";
import { eventually, HANG_TIMEOUT_MS } from "../../../support/wait.ts";
import { network, world } from "../../../unit/network/fixtures.ts";
import { build } from "./mesh-lab.ts";
import { askTcp, askUdp, Lab } from "./topology.ts";

const skip = missingFeature("nftEgress");

test("every entry node leads to every task, which sees the client's own address", { skip }, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 3);
  for (const [index, { taskAddress }] of hosts.entries()) {
    setBackends({ address: taskAddress, returnsToEntry: true });
    for (const { address } of hosts) {
      const expected = `task${index + 1} 192.168.50.100`;
      assert.equal(await askTcp(client, address, 8080), expected, `tcp by ${address}`);
      assert.equal(await askUdp(client, address, 8080), expected, `udp by ${address}`);
    }
  }
});

test("a server bound to its ingress address serves the clients of the mesh", { skip }, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 2);
  const [first, second] = hosts;
  assert.ok(first && second);
  lab.apply(second.task, {
    tables: planMeshTask({
      ingressDevice: "eth0",
      ingressAddress: second.taskAddress,
      ingressSubnet: "10.0.0.0/24",
      defaultSource: "172.18.0.3",
      defaultDevice: "eth1",
      socketLookup: hasKernelFeature("nftSocket"),
      ports: [{ protocol: "tcp", publishedPort: 8080, targetPort: 83 }],
      acceptProxyPorts: [],
      entries: hosts.map(({ entry }) => entry),
      egressHook: true,
    }).tables,
  });
  await lab.serve(second.task, 83, "bound", second.taskAddress);
  setBackends({ address: second.taskAddress, returnsToEntry: true });
  assert.equal(await askTcp(client, first.address, 8080), "bound 192.168.50.100");
});

test("a TCP socket inherits the return mark; otherwise its packets are marked", { skip }, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 2);
  const [first, second] = hosts;
  assert.ok(first && second);
  setBackends({ address: second.taskAddress, returnsToEntry: true });
  writeSysctl("net.ipv4.tcp_fwmark_accept", "0", second.task);
  assert.equal(await askTcp(client, first.address, 8080), "task2 192.168.50.100");
  lab.nft(second.task, "flush chain ip skein-mesh output");
  assert.equal(await askTcp(client, first.address, 8080), "timeout");
  writeSysctl("net.ipv4.tcp_fwmark_accept", "1", second.task);
  assert.equal(await askTcp(client, first.address, 8080), "task2 192.168.50.100");
});

test("one client port through two entry nodes to one task: each reply returns through its own node", {
  skip,
}, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 3);
  const [first] = hosts;
  assert.ok(first);
  setBackends({ address: first.taskAddress, returnsToEntry: true });
  const socket = await udpSocketIn(client, "0.0.0.0", 0);
  const answers: string[] = [];

  socket.on("message", (data, from) => {
    answers.push(`${data} by ${from.address}`);
  });
  try {
    for (let round = 0; round < 2; round++) for (const { address } of hosts) socket.send("?", 8080, address);
    await eventually("all answers", () => answers.length >= 2 * hosts.length);
  } finally {
    socket.close();
  }
  const expected = hosts.map(({ address }) => `task1 192.168.50.100 by ${address}`);
  assert.deepEqual(answers.sort(), [...expected, ...expected].sort());
});

test("one client port through two entry nodes to one task: both TCP connections are open concurrently", {
  skip,
}, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 3);
  const [first] = hosts;
  assert.ok(first);
  setBackends({ address: first.taskAddress, returnsToEntry: true });
  using open = new DisposableStack();
  for (const { address } of hosts) {
    const fd = client.run(() => libc.socket(libc.AF_INET, libc.SOCK_STREAM, 0));
    const socket = open.adopt(new Socket({ fd }), (one) => one.destroy());
    socket.connect({ host: address, port: 8080, localPort: 40_000 }).write("?");
    const [answer] = await once(socket, "data", { signal: AbortSignal.timeout(HANG_TIMEOUT_MS) });
    assert.equal(String(answer), "task1 192.168.50.100", address);
  }
});

test("large transfers work in both directions with a smaller ingress MTU and no ICMP", {
  skip,
}, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 2, true, 1400);
  const [first, second] = hosts;
  assert.ok(first && second);
  setBackends({ address: second.taskAddress, returnsToEntry: true });
  // A network that drops the ICMP messages that path MTU discovery needs.
  lab.nft(client, "table ip t {\nchain c { type filter hook input priority 0; ip protocol icmp drop; }\n}");
  const size = 300_000;
  const server = await tcpListenerIn(second.task, "0.0.0.0", 82);
  server.on("connection", (socket) => {
    socket.on("error", () => {});
    let got = 0;
    socket.on("data", (data) => {
      got += data.length;
      if (got === size) socket.end(Buffer.alloc(size));
    });
  });
  lab.nft(second.task, `add element ip skein-mesh ports { tcp . 8082 : ${second.taskAddress} . 82 }`);
  lab.nft(second.task, "add element ip skein-mesh targets { tcp . 82 }");
  lab.nft(first.ns, "add element ip skein-ingress ports { tcp . 8082 }");
  lab.nft(first.sandbox, "add element ip skein-mesh services { tcp . 8082 : goto tcp-8080 }");
  try {
    const socket = tcpConnectIn(client, first.address, 8082);
    socket.end(Buffer.alloc(size));
    let received = 0;
    const deadline = setTimeout(() => socket.destroy(new Error(`stuck after ${received} bytes`)), HANG_TIMEOUT_MS);
    for await (const chunk of socket) received += (chunk as Buffer).length;
    clearTimeout(deadline);
    assert.equal(received, size);
  } finally {
    server.close();
  }
});

test("local clients of an entry node are served: loopback, its own address, its containers", { skip }, async () => {
  await using lab = new Lab();
  const { hosts, setBackends } = await build(lab, 2);
  for (const { taskAddress } of hosts) {
    setBackends({ address: taskAddress, returnsToEntry: true });
    const [host] = hosts;
    assert.ok(host);
    for (const ask of [askTcp, askUdp]) {
      assert.match(await ask(host.ns, "127.0.0.1", 8080), / 10\.0\.0\.11$/);
      assert.match(await ask(host.ns, host.address, 8080), / 192\.168\.50\.1$/);
      assert.match(await ask(host.neighbour, host.address, 8080), / 10\.0\.0\.11$/);
      // The task itself, by way of its own host.
      assert.match(await ask(host.task, host.address, 8080), / 10\.0\.0\.11$/);
    }
  }
});

test("a port published at some addresses is at no other, and at 127.0.0.1 only for the host itself", async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 1, false);
  const [host] = hosts;
  assert.ok(host);
  setBackends({ address: host.taskAddress, returnsToEntry: false });
  const publish = (...bound: string[]) =>
    lab.nft(
      host.ns,
      replaceScript(
        meshHostTable({
          bridge: "docker_gwbridge",
          bridgeSubnet: "172.18.0.0/16",
          ingressSubnet: "10.0.0.0/24",
          sandbox: "172.18.0.2",
          ports: [{ protocol: "tcp", publishedPort: 8080, bound }],
        }),
      ),
    );
  publish(host.address);
  assert.match(await askTcp(client, host.address, 8080), /^task1/);
  assert.equal(await askTcp(host.ns, "127.0.0.1", 8080), "ECONNREFUSED");
  publish("127.0.0.1/32");
  assert.equal(await askTcp(client, host.address, 8080), "ECONNREFUSED");
  assert.match(await askTcp(host.ns, "127.0.0.1", 8080), /^task1/);
  publish(...subnetsOf([`${host.address}/24`, `${host.address}/32`, "127.0.0.1/32"], 4));
  assert.match(await askTcp(client, host.address, 8080), /^task1/);
  assert.match(await askTcp(host.ns, "127.0.0.1", 8080), /^task1/);
  publish();
  assert.equal(await askTcp(client, host.address, 8080), "ECONNREFUSED");
  assert.equal(await askTcp(host.ns, "127.0.0.1", 8080), "ECONNREFUSED");
});

test("tasks that cannot return to the entry node see its address instead", async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 2, false);
  const [first, second] = hosts;
  assert.ok(first && second);
  setBackends({ address: second.taskAddress, returnsToEntry: false });
  assert.equal(await askTcp(client, first.address, 8080), "task2 10.0.0.11");
  assert.equal(await askUdp(client, first.address, 8080), "task2 10.0.0.11");
  assert.equal(await askTcp(client, second.address, 8080), "task2 10.0.0.12");
});

test("only the published port is open on the ingress network, and tasks cannot connect out through it", {
  skip,
}, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 2);
  const [first, second] = hosts;
  assert.ok(first && second);
  setBackends({ address: first.taskAddress, returnsToEntry: true });
  assert.equal(await askTcp(first.sandbox, first.taskAddress, 81), "timeout");
  assert.equal(await askTcp(second.task, first.taskAddress, 8080), "timeout");
  assert.equal(await askTcp(first.sandbox, first.taskAddress, 8080), `task1 ${first.entry.address}`);
  assert.equal(await askTcp(client, first.address, 8081), "ECONNREFUSED");
  setBackends();
  assert.equal(await askTcp(client, first.address, 8080), "ECONNREFUSED", "a port without tasks refuses");
  const socket = await udpSocketIn(client, "0.0.0.0", 0);
  const answer = new Promise<string>((resolve) => socket.once("message", (data) => resolve(data.toString())));
  try {
    const send = () => new Promise((resolve) => socket.send("?", 8080, first.address, resolve));
    await send();
    await send();
    setBackends({ address: first.taskAddress, returnsToEntry: true });
    await send();
    const late = once(AbortSignal.timeout(HANG_TIMEOUT_MS), "abort").then(() => "stuck");
    assert.equal(
      await Promise.race([answer, late]),
      "task1 192.168.50.100",
      "the refusal does not keep the client from the first task",
    );
  } finally {
    socket.close();
  }
});

test("a flow to an unpublished port that began without the task's filter stops when it returns", async () => {
  await using lab = new Lab();
  const [host] = (await build(lab, 1, false)).hosts;
  assert.ok(host);
  await using socket = await udpSocketIn(host.sandbox, "0.0.0.0", 0);
  const replies: number[] = [];
  socket.on("message", (_data, from) => replies.push(from.port));
  const sendTo = (port: number) => socket.send("?", port, host.taskAddress);
  lab.nft(host.task, "add set ip skein-mesh unfiltered { type inet_service; elements = { 81 }; }");
  lab.nft(host.task, "insert rule ip skein-mesh input udp dport @unfiltered accept");
  sendTo(81);
  sendTo(8080);
  await eventually("both ports reply", () => replies.length === 2);
  lab.nft(host.task, "flush set ip skein-mesh unfiltered");
  // Connections through a published port continue even if its target changes.
  lab.nft(host.task, "flush set ip skein-mesh targets");
  replies.length = 0;
  for (const round of [1, 2]) {
    sendTo(81);
    sendTo(8080);
    await eventually("the published port replies", () => replies.filter((port) => port === 8080).length === round);
  }
  assert.deepEqual(replies, [8080, 8080]);
});

test("the containers of docker_gwbridge do not reach the host's loopback", async () => {
  await using lab = new Lab();
  const { hosts } = await build(lab, 1);
  const [host] = hosts;
  assert.ok(host);
  const options = { "com.docker.network.bridge.name": "docker_gwbridge" };
  const gateway = network({ id: "g".repeat(64), name: "docker_gwbridge", driver: "bridge", options });
  lab.nft(host.ns, replaceScript(bridgeFirewall(bridgesOf(world([gateway], [])))));
  await lab.serve(host.ns, 9000, "secret", "127.0.0.1");
  // A container that sends packets for 127.0.0.1 out to the host.
  writeSysctl("net.ipv4.conf.eth0.route_localnet", "1", host.neighbour);
  using rtnl = openRtnl(host.neighbour);
  rtnl.delAddr(1, "127.0.0.1", 8);
  rtnl.setRoute({ dst: "127.0.0.1/32", gateway: "172.18.0.1" });
  assert.equal(await askUdp(host.neighbour, "127.0.0.1", 9000), "timeout");
  lab.nft(host.ns, "flush chain inet skein_bridge prerouting");
  assert.equal(await askUdp(host.neighbour, "127.0.0.1", 9000), "secret 172.18.0.4", "the guard is what keeps it out");
});

test("conntrack entries of a removed task are flushed in the sandbox", { skip }, async () => {
  await using lab = new Lab();
  const { client, hosts, setBackends } = await build(lab, 2);
  const [first, second] = hosts;
  assert.ok(first && second);
  setBackends({ address: first.taskAddress, returnsToEntry: true });
  await askTcp(client, first.address, 8080);
  setBackends({ address: second.taskAddress, returnsToEntry: true });
  using conntrack = openConntrack(first.sandbox);
  assert.equal(await conntrack.flush({ family: 4, replySrc: first.taskAddress }), 1);
  assert.equal(await askTcp(client, first.address, 8080), "task2 192.168.50.100");
});

test("a SYN flood on one service leaves the others responsive, and the service recovers", {
  skip,
}, async (t) => {
  await using lab = new Lab();
  const { client, hosts } = await build(lab, 2);
  const [entry, other] = hosts;
  assert.ok(entry && other);
  const [flooded, quiet] = [8080, 8081].map(
    (publishedPort) => ({ protocol: "tcp", publishedPort, targetPort: 80 }) as const,
  );
  assert.ok(flooded && quiet);
  const bridge = { bridge: "docker_gwbridge", bridgeSubnet: "172.18.0.0/16", ingressSubnet: "10.0.0.0/24" };
  lab.nft(entry.ns, replaceScript(meshHostTable({ ...bridge, sandbox: "172.18.0.2", ports: [flooded, quiet] })));
  // Accept spoofed sources, and route the replies to a harmless destination.
  lab.route(entry.ns, "192.168.50.100");
  client.run(() => execFileSync("ip", ["route", "add", "blackhole", "198.18.0.0/15"]));
  const table = meshSandboxTable({
    ingressDevice: "eth0",
    ingressAddress: entry.entry.address,
    gatewayDevice: "eth1",
    gatewaySubnet: "172.18.0.0/16",
    ports: [
      { ...flooded, backends: [{ address: entry.taskAddress, returnsToEntry: true }] },
      { ...quiet, backends: [{ address: other.taskAddress, returnsToEntry: true }] },
    ],
  });
  lab.nft(entry.sandbox, replaceScript(table));
  const half = planMeshTask({
    ingressDevice: "eth0",
    ingressAddress: other.taskAddress,
    ingressSubnet: "10.0.0.0/24",
    defaultSource: "172.18.0.3",
    defaultDevice: "eth1",
    socketLookup: hasKernelFeature("nftSocket"),
    ports: [quiet],
    acceptProxyPorts: [],
    entries: hosts.map((host) => host.entry),
    egressHook: true,
  });
  for (const one of half.tables) lab.nft(other.task, replaceScript(one));
  assert.equal(await askTcp(client, entry.address, 8081), "task2 192.168.50.100");

  const rate = "15000";
  const script = new URL("../../../support/flood.ts", import.meta.url).pathname;
  const flood = Promise.withResolvers<number>();
  let ended = false;
  const args = ["--disable-warning=ExperimentalWarning", script, entry.address, "8080", rate, "2000"];
  client.run(() => {
    execFile(process.execPath, args, (error, stdout) => {
      ended = true;
      if (error) flood.reject(error);
      else flood.resolve(Number(stdout));
    });
  });
  using conntrack = openConntrack(entry.sandbox);
  await eventually("the flood is under way", () => conntrack.count() >= 1_000 || ended);
  const answers: string[] = [];
  while (!ended) answers.push(await askTcp(client, entry.address, 8081));
  const sent = await flood.promise;
  const max = Number(readSysctl("net.netfilter.nf_conntrack_max"));
  const right = answers.filter((answer) => answer === "task2 192.168.50.100").length;
  t.diagnostic(
    `${sent} sent, ${conntrack.count()} remembered of ${max}; ${right} of ${answers.length} others answered`,
  );
  assert.ok(conntrack.count() > 10_000 && conntrack.count() <= max, `${conntrack.count()}`);
  assert.ok(answers.length >= 10 && right >= answers.length * 0.95, `${right} of ${answers.length}: ${answers.at(-1)}`);
  assert.equal(await askTcp(client, entry.address, 8080), "task1 192.168.50.100", "the one that was flooded");
});
