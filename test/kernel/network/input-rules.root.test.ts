/**
 * The host's input rules for published ports, with rules that ufw, iptables and nft have written, and real packets.
 * Unless a case says otherwise, a published port must answer every client as a process on the host does.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { after, before, test } from "node:test";
import { deserialize } from "node:v8";
import { openNft } from "../../../src/kernel/netfilter/nft.ts";
import { scratchNetNs } from "../../../src/kernel/netns.ts";
import type { NetNs } from "../../../src/kernel/types.ts";
import { portsTable } from "../../../src/network/balancer/ports.ts";
import { InputFilter } from "../../../src/network/host-rules/input/filter.ts";
import { judgedPorts } from "../../../src/network/host-rules/input/ports.ts";
import type { HostRules } from "../../../src/network/host-rules/types.ts";
import { replaceScript } from "../../../src/network/plan/nft-table.ts";
import { debianLatest } from "../../support/debian-latest.ts";
import { enter, shellIn } from "../../support/internet.ts";
import { copyUfw, DEFINE_UFW } from "../../support/ufw.ts";
import { eventually } from "../../support/wait.ts";
import { clients, inputCases, PORT } from "./input-rules-cases.ts";

const scope = new DisposableStack();
after(() => scope.dispose());
const dir = mkdtempSync(join(tmpdir(), "input-rules-"));
scope.defer(() => rmSync(dir, { recursive: true }));
const host = scope.use(scratchNetNs());
const outside = scope.use(scratchNetNs());
const container = scope.use(scratchNetNs());
const nft = scope.use(openNft(host));
const ipset = debianLatest("ipset", ["ipset", "libipset13"], "bookworm");
const env = {
  ...process.env,
  PATH: `${process.env.PATH}:${ipset}/usr/sbin`,
  LD_LIBRARY_PATH: ["x86_64", "aarch64"].map((machine) => `${ipset}/usr/lib/${machine}-linux-gnu`).join(":"),
};

/** Starts a process with an echo server, and returns a function that has it evaluate an expression. */
function agentIn(ns: NetNs): (expression: string) => Promise<string> {
  const module = (path: string) => `(await import("${import.meta.resolve(`../../../src/${path}.ts`)}"))`;
  const script = `
    const net = await import("node:net");
    const dgram = await import("node:dgram");
    net.createServer((socket) => socket.on("error", () => {}).end("!")).listen(${PORT});
    const echo = dgram.createSocket("udp6").on("message", (data, { port, address }) => echo.send(data, port, address));
    echo.bind(${PORT});
    const probe = (protocol, from, to) => new Promise((resolve) => {
      const socket = protocol === "tcp"
        ? net.connect({ host: to, port: ${PORT}, localAddress: from })
        : dgram.createSocket(to.includes(":") ? "udp6" : "udp4");
      if (protocol === "udp") socket.bind(0, from, () => socket.connect(${PORT}, to, () => socket.send("?")));
      // An ICMPv6 error that arrives during connect() counts only when the SYN is repeated, after a second.
      const timer = setTimeout(() => setImmediate(end, "dropped"), protocol === "tcp" && to.includes(":") ? 1300 : 400);
      function end(result) {
        clearTimeout(timer);
        if (socket.ended) return;
        socket.ended = true;
        protocol === "tcp" ? socket.destroy() : socket.close();
        resolve(result);
      }
      socket.on("data", () => end("open")).on("message", () => end("open")).on("error", () => end("rejected"));
    });
    async function rules() {
      const nft = ${module("kernel/netfilter/nft")}.openNft();
      const reader = new ${module("network/host-rules/reader")}.HostRulesReader(nft, ${module("base/time/clock")}.systemClock);
      return (await import("node:v8")).serialize(await reader.read()).toString("base64");
    }
    for await (const line of (await import("node:readline")).createInterface(process.stdin)) console.log(String(await eval(line)));`;
  const [program = "", ...args] = [...enter(ns), process.execPath, "--input-type=module", "-e", script];
  const child = spawn(program, args, { env, stdio: ["pipe", "pipe", "inherit"] });
  scope.defer(() => child.kill());
  const lines = createInterface(child.stdout);
  return async (expression) => {
    child.stdin.write(`${expression}\n`);
    return (await once(lines, "line"))[0];
  };
}
const inHost = agentIn(host);
const inOutside = agentIn(outside);
const inContainer = agentIn(container);

const sh = (script: string) =>
  shellIn(
    host,
    `export PATH=${env.PATH} LD_LIBRARY_PATH=${env.LD_LIBRARY_PATH}\n${DEFINE_UFW}\nUFW=${dir}/ufw\n${script}`,
  );

before(async () => {
  const pathOf = (ns: NetNs) => `/proc/${process.pid}/fd/${ns.fd}`;
  await sh(`sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 net.ipv6.conf.default.accept_dad=0
    sysctl -qw net.ipv4.icmp_ratemask=0 net.ipv6.icmp.ratelimit=0
    ip link add eth0 up type veth peer eth0 netns ${pathOf(outside)}
    ip link add docker0 up type veth peer eth0 netns ${pathOf(container)}
    ip addr add 192.0.2.1/24 dev eth0; ip addr add 2001:db8::1/64 dev eth0
    ip addr add 172.17.0.1/16 dev docker0; ip addr add fd17::1/64 dev docker0`);
  const up = "sysctl -qw net.ipv6.conf.eth0.accept_dad=0; ip link set eth0 up";
  const addresses = Object.values(clients).map(
    (address) => `ip addr add ${address}/${address.includes(":") ? 64 : 24} dev eth0`,
  );
  await shellIn(outside, [up, ...addresses].join("\n"));
  await shellIn(
    container,
    `${up}; ip addr add 172.17.0.2/16 dev eth0; ip addr add fd17::2/64 dev eth0
    ip route add default via 172.17.0.1; ip route add default via fd17::1`,
  );
  // The rules of most cases would drop neighbour discovery.
  const mac = async (ns: NetNs, device: string) => /ether (\S+)/.exec(await shellIn(ns, `ip link show ${device}`))?.[1];
  const pin = async (ns: NetNs, device: string, address: string, owner: NetNs, theirs = "eth0") =>
    shellIn(ns, `ip neigh replace ${address} dev ${device} lladdr ${await mac(owner, theirs)}`);
  await pin(outside, "eth0", "2001:db8::1", host);
  await pin(container, "eth0", "fd17::1", host, "docker0");
  await pin(host, "docker0", "fd17::2", container);
  for (const address of [clients.friend6, clients.stranger6]) await pin(host, "eth0", address, outside);
  await Promise.all([inHost, inOutside, inContainer].map((agent) => agent("0")));
});

const state = {
  bridges: [{ name: "docker0", subnets: ["172.17.0.0/16", "fd17::/64"] }],
  ports: (["tcp", "udp"] as const).flatMap((protocol) =>
    ["172.17.0.2", "fd17::2"].map((address) => ({
      protocol,
      hostIp: "",
      hostPort: PORT,
      address,
      containerPort: PORT,
    })),
  ),
};

/** Publishes the port as the daemon does, and returns the problems. */
async function publish(): Promise<string> {
  const { input = [] }: HostRules = deserialize(Buffer.from(await inHost("rules()"), "base64"));
  const filter = new InputFilter(input);
  const table = filter.table(judgedPorts(state, undefined), () => ({ bridges: ["docker0"], addresses: [] }));
  for (const planned of [table ?? [], portsTable(state)].flat()) nft.run(replaceScript(planned));
  return filter.problems().reduce((all, { what }) => `${all}${what}\n`, "");
}

const probeOf = (protocol: string, from: string) =>
  `probe("${protocol}", "${from}", "${from.includes(":") ? "2001:db8::1" : "192.0.2.1"}")`;

/** Lists the clients that cannot connect, such as "tcp stranger dropped". */
async function closed(): Promise<string[]> {
  const all = ["tcp", "udp"].flatMap((protocol) =>
    Object.entries(clients).map(([name, from]) => ({ protocol, name, from })),
  );
  const results = (await inOutside(`Promise.all([${all.map(({ protocol, from }) => probeOf(protocol, from))}])`)).split(
    ",",
  );
  return all.flatMap(({ protocol, name }, index) =>
    results[index] === "open" ? [] : `${protocol} ${name} ${results[index]}`,
  );
}

const expectClosed = (what: string, expected: readonly string[]) =>
  eventually(what, async () => {
    assert.deepEqual(await closed(), expected);
    return true;
  });

const reset = () =>
  sh(`nft flush ruleset; rm -rf $UFW
    for one in iptables ip6tables; do $one-legacy -P INPUT ACCEPT; $one-legacy -F; $one-legacy -X; done`);

for (const { name, commands, closed: expected, differs, problem = /^$/ } of inputCases) {
  test(name, async (t) => {
    t.after(reset);
    const ufw = `${copyUfw()}\nsed -i s/FORWARD_POLICY=.*/FORWARD_POLICY=ACCEPT/ $UFW/etc/default/ufw`;
    await sh(commands.includes("ufw ") ? `${ufw}\n${commands}\nufw --force enable` : commands);
    if (differs) assert.notDeepEqual(await closed(), expected);
    assert.match(await publish(), problem);
    await expectClosed("the published port", expected);
    if (differs) return;
    const protocols = new Set(expected.map((line) => line.slice(0, 3)));
    nft.run("delete table inet skein-ports\ntable inet skein-input {}\ndelete table inet skein-input");
    await eventually("a process on the host gets the same verdicts", async () => {
      assert.deepEqual(
        (await closed()).filter((line) => protocols.has(line.slice(0, 3))),
        expected,
      );
      return true;
    });
  });
}

test("the host and its containers are exempt", async (t) => {
  t.after(reset);
  await sh(`iptables-nft -A INPUT -p tcp --dport ${PORT} -j REJECT`);
  await publish();
  assert.equal(await inOutside(probeOf("tcp", clients.friend)), "rejected");
  await eventually("the host", async () => (await inHost(probeOf("tcp", "192.0.2.1"))) === "open");
  await eventually("a container", async () => (await inContainer(probeOf("tcp", "172.17.0.2"))) === "open");
});

const limits = {
  recent: "-m recent --update --seconds 3600 --hitcount 3",
  hashlimit: "-m hashlimit --hashlimit-above 1/hour --hashlimit-burst 2 --hashlimit-mode srcip --hashlimit-name h",
};
for (const [name, command] of Object.entries({
  recent: `iptables-nft -A INPUT -p tcp --dport ${PORT} --syn ${limits.recent} -j REJECT`,
  hashlimit: `iptables-nft -A INPUT -p tcp --dport ${PORT} --syn ${limits.hashlimit} -j REJECT`,
  meter: `nft 'table ip t { chain i { type filter hook input priority 0; tcp dport ${PORT} ct state new meter m { ip saddr limit rate over 1/hour burst 2 packets } reject; }; }'`,
  "dynamic set": `nft 'table ip t { set s { type ipv4_addr; flags dynamic; timeout 1h; }; chain i { type filter hook input priority 0; tcp dport ${PORT} ct state new update @s { ip saddr limit rate over 1/hour burst 2 packets } reject; }; }'`,
})) {
  test(`a limit counts for each client: ${name}`, async (t) => {
    t.after(reset);
    await sh(command);
    assert.equal(await publish(), "");
    const rejected = [];
    for (const from of [clients.stranger, clients.stranger, clients.stranger, clients.friend]) {
      rejected.push((await inOutside(probeOf("tcp", from))) === "rejected");
    }
    assert.deepEqual(rejected, [false, false, true, false]);
  });
}
