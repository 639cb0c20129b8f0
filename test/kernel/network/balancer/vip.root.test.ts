/** Virtual IPs with real packets: a caller and two tasks on one bridge. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { openConntrack } from "../../../../src/kernel/netfilter/conntrack.ts";
import { scratchNetNs } from "../../../../src/kernel/netns.ts";
import { openNft } from "../../../../src/kernel/netfilter/nft.ts";
import { abortTcp, tcpConnectionsTo } from "../../../../src/kernel/sockets/sockdiag.ts";
import { tcpConnectIn } from "../../../../src/kernel/sockets/socket.ts";
import { MAX_INLINE_BACKENDS } from "../../../../src/kernel/types.ts";
import { dnatRules } from "../../../../src/network/balancer/nft-fragments.ts";
import { MAX_SHARED_MAP_TASKS, renderVips, vipTable } from "../../../../src/network/balancer/vip.ts";
import { diffNftTables } from "../../../../src/network/plan/nft-diff.ts";
import { replaceScript, type TablePart, tableOf } from "../../../../src/network/plan/nft-table.ts";
import { conntrackPinTable } from "../../../../src/network/plan/conntrack-pin.ts";
import { change, changeVips } from "../../../unit/network/balancer/change.ts";
import { INIT, INIT_ACK, SctpSocket, TAG } from "./sctp.ts";
import { askTcp, askUdp, Lab } from "./topology.ts";
import { eventually, HANG_TIMEOUT_MS } from "../../../support/wait.ts";

async function overlay(lab: Lab) {
  const overlay = lab.namespace();
  lab.bridge(overlay, "br0");
  const [caller, a, b] = [lab.namespace(), lab.namespace(), lab.namespace()];
  lab.plug(caller, "eth0", ["10.0.1.3/24"], overlay, "br0");
  lab.plug(a, "eth0", ["10.0.1.4/24"], overlay, "br0");
  lab.plug(b, "eth0", ["10.0.1.5/24"], overlay, "br0");
  await lab.serve(a, 80, "a");
  await lab.serve(b, 80, "b");
  // As every container on an overlay has it.
  lab.nft(caller, replaceScript(conntrackPinTable));
  return { caller, a, b };
}

const web = { id: "web", vip: "10.0.1.2", backends: ["10.0.1.4", "10.0.1.5"] };

test("a VIP leads to every task, over TCP, UDP and ping, with the caller's own address", async () => {
  await using lab = new Lab();
  const { caller } = await overlay(lab);
  lab.nft(caller, renderVips([web, { id: "none", vip: "10.0.1.9", backends: [] }]));
  const answers = new Set<string>();
  for (let i = 0; i < 20; i++) {
    answers.add(await askTcp(caller, "10.0.1.2", 80));
    answers.add(await askUdp(caller, "10.0.1.2", 80));
  }
  assert.deepEqual([...answers].sort(), ["a 10.0.1.3", "b 10.0.1.3"]);
  caller.run(() => execFileSync("ping", ["-c1", "-W1", "10.0.1.2"]));
  assert.equal(await askTcp(caller, "10.0.1.9", 80), "ECONNREFUSED");
  assert.equal(await askUdp(caller, "10.0.1.9", 80), "ECONNREFUSED");
});

test("a VIP in IPv6 is as one in IPv4", async () => {
  await using lab = new Lab();
  const overlay = lab.namespace();
  lab.bridge(overlay, "br0");
  const [caller, a, b] = [lab.namespace(), lab.namespace(), lab.namespace()];
  lab.plug(caller, "eth0", ["fd00:1::3/64"], overlay, "br0");
  lab.plug(a, "eth0", ["fd00:1::4/64"], overlay, "br0");
  lab.plug(b, "eth0", ["fd00:1::5/64"], overlay, "br0");
  await lab.serve(a, 80, "a", "fd00:1::4");
  await lab.serve(b, 80, "b", "fd00:1::5");
  const six = { id: "web", vip: "fd00:1::2", backends: ["fd00:1::4", "fd00:1::5"] };
  lab.nft(caller, renderVips([six, { id: "none", vip: "fd00:1::9", backends: [] }], 6));
  const answers = new Set<string>();
  for (let i = 0; i < 20; i++) {
    answers.add(await askTcp(caller, "fd00:1::2", 80));
    answers.add(await askUdp(caller, "fd00:1::2", 80));
  }
  assert.deepEqual([...answers].sort(), ["a fd00:1::3", "b fd00:1::3"]);
  caller.run(() => execFileSync("ping", ["-6", "-c1", "-W1", "fd00:1::2"]));
  assert.equal(await askTcp(caller, "fd00:1::9", 80), "ECONNREFUSED");
  assert.equal(await askUdp(caller, "fd00:1::9", 80), "ECONNREFUSED");
  lab.nft(a, renderVips([{ ...six, backends: ["fd00:1::4"] }], 6));
  assert.equal(await askTcp(a, "fd00:1::2", 80), "a fd00:1::4", "a task reaches itself");
});

test("connections spread evenly over few tasks and over many, beside a service of more", async () => {
  await using lab = new Lab();
  const switch_ = lab.namespace();
  lab.bridge(switch_, "br0");
  const [caller, tasks] = [lab.namespace(), lab.namespace()];
  lab.plug(caller, "eth0", ["10.0.1.3/24"], switch_, "br0");
  const backends = Array.from({ length: MAX_SHARED_MAP_TASKS + 1 }, (_, i) => `10.0.1.${10 + i}`);
  lab.plug(
    tasks,
    "eth0",
    backends.map((address) => `${address}/24`),
    switch_,
    "br0",
  );
  for (const address of backends) await lab.serve(tasks, 80, address, address);
  const rounds = 600;
  // Chi-square critical values for p = 0.0001, with one degree of freedom less than the number of tasks.
  for (const [count, most] of [
    [33, 70.6],
    [10, 33.7],
    [4, 21.1],
  ] as const) {
    const beside = { id: "beside", vip: "10.0.1.9", backends: backends.slice(-20) };
    lab.nft(caller, renderVips([{ ...web, backends: backends.slice(0, count) }, beside]));
    const counts = new Map<string, number>();
    for (let i = 0; i < rounds; i++) {
      const answer = await askUdp(caller, "10.0.1.2", 80);
      counts.set(answer, (counts.get(answer) ?? 0) + 1);
    }
    assert.equal(counts.size, count);
    const expected = rounds / count;
    const chiSquare = [...counts.values()].reduce((sum, seen) => sum + (seen - expected) ** 2 / expected, 0);
    assert.ok(chiSquare < most, `chi-square ${chiSquare} of ${count}`);
  }
});

test("a task can call its own service and reach itself", async () => {
  await using lab = new Lab();
  const { a } = await overlay(lab);
  lab.nft(a, renderVips([{ ...web, backends: ["10.0.1.4"] }]));
  assert.equal(await askTcp(a, "10.0.1.2", 80), "a 10.0.1.4");
  assert.equal(await askUdp(a, "10.0.1.2", 80), "a 10.0.1.4");
});

test("small updates: added, moved, changed, removed; a gone task's connections are reset, not stuck", async () => {
  await using lab = new Lab();
  const { caller } = await overlay(lab);
  using nft = openNft(caller);
  nft.run(renderVips([]));
  const one = { ...web, backends: ["10.0.1.4"] };
  changeVips(nft, [], [one]);
  assert.equal(await askTcp(caller, "10.0.1.2", 80), "a 10.0.1.3");

  const socket = tcpConnectIn(caller, "10.0.1.2", 80);
  const failure = new Promise<string>((resolve) =>
    socket.on("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? "")),
  );
  socket.write("?");
  await new Promise((resolve) => socket.once("data", resolve));
  const other = { ...web, backends: ["10.0.1.5"] };
  changeVips(nft, [one], [other]);
  assert.equal(await askTcp(caller, "10.0.1.2", 80), "b 10.0.1.3");
  using conntrack = openConntrack(caller);
  assert.ok((await conntrack.flush({ family: 4, origDst: one.vip, replySrc: "10.0.1.4" })) >= 1);
  socket.write("?");
  assert.equal(await failure, "ECONNRESET");

  const moved = { ...other, vip: "10.0.1.8" };
  changeVips(nft, [other], [moved]);
  assert.equal(await askTcp(caller, "10.0.1.8", 80), "b 10.0.1.3");
  changeVips(nft, [moved], []);
  const text = JSON.stringify(nft.list("table ip skein-vips"));
  assert.ok(!text.includes("svc-web") && !text.includes("10.0.1"));
});

test("a direct DNAT chain update equals libnftables' result; an update of a missing chain changes nothing", async () => {
  using ns = scratchNetNs();
  using nft = openNft(ns);
  for (const family of [4, 6] as const) {
    const name = (n: number) => (family === 4 ? `10.0.${n >> 8}.${n & 255}` : `fd00::${n}`);
    const service = (backends: number[]) => dnatRules("svc-web", backends.map(name), []);
    const other = (backend: number) => dnatRules("svc-other", [name(backend)], []);
    const table = (...parts: TablePart[][]) => tableOf(family === 4 ? "ip" : "ip6", "skein-vips", parts.flat());
    const listing = () => nft.textAsync(`table ${family === 4 ? "ip" : "ip6"} skein-vips`);
    const row = (length: number, from = 100) => Array.from({ length }, (_, n) => n + from);
    const few = [[50, 51], [3], row(MAX_INLINE_BACKENDS), [5, 6]];
    const many = [
      row(MAX_INLINE_BACKENDS + 1),
      row(MAX_INLINE_BACKENDS + 1, 101),
      row(3_000),
      row(2_999, 101),
      row(16),
      row(15),
    ];
    const sizes = [...few, ...many, [7]];
    /** Beside a service that comes, the step is a script. */
    for (const extra of [[], dnatRules("svc-new", [], [])]) {
      for (const [index, next] of sizes.slice(1).entries()) {
        const was = sizes[index] ?? [];
        const [from, to] = [table(service(was), other(97)), table(service(next), other(98), extra)];
        nft.run(replaceScript(to));
        const wanted = await listing();
        nft.run(replaceScript(from));
        const isDirect = extra.length === 0 && was.length > MAX_INLINE_BACKENDS === next.length > MAX_INLINE_BACKENDS;
        assert.equal(typeof diffNftTables(from, to), isDirect ? "object" : "string");
        change(nft, from, to);
        // What comes later is listed later.
        const blocks = (text = "") =>
          text
            .split(/^\t\}$/m)
            .map((block) => block.replace(/^table .*/, "").trim())
            .sort();
        assert.deepEqual(blocks(await listing()), blocks(wanted), `${was.length} to ${next.length}`);
      }
    }
    const dealOf = (id: string) => ({
      family,
      table: "skein-vips",
      chain: `svc-${id}`,
      addresses: [name(8)],
      before: [],
    });
    const before = await listing();
    assert.throws(() => nft.change([dealOf("web"), dealOf("nosuch")]), { code: "ENOENT" });
    assert.throws(() => nft.change([dealOf("nosuch"), dealOf("web")]), { code: "ENOENT" });
    assert.equal(await listing(), before, "all or nothing");
    nft.change([dealOf("web")]);
    assert.notEqual(await listing(), before, "and the next one is taken");
  }
});

test("an open connection stays where it is whatever becomes of the other tasks, and when its own takes no new ones", async () => {
  await using lab = new Lab();
  const { caller } = await overlay(lab);
  using nft = openNft(caller);
  const with_ = (...backends: string[]) => ({ ...web, backends });
  let now = with_("10.0.1.4");
  nft.run(renderVips([now]));
  const socket = tcpConnectIn(caller, "10.0.1.2", 80);
  const ask = () =>
    new Promise<string>((resolve) => {
      socket.once("data", (bytes) => resolve(bytes.toString()));
      socket.once("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? ""));
      setTimeout(resolve, HANG_TIMEOUT_MS, "no answer").unref();
      socket.write("?");
    });
  assert.equal(await ask(), "a 10.0.1.3");
  for (const next of [with_("10.0.1.4", "10.0.1.5"), with_("10.0.1.5", "10.0.1.77"), with_("10.0.1.5"), with_()]) {
    changeVips(nft, [now], [next]);
    now = next;
    assert.equal(await ask(), "a 10.0.1.3", JSON.stringify(next.backends));
  }
  nft.run(renderVips([with_("10.0.1.5")]));
  assert.equal(await ask(), "a 10.0.1.3", "the whole table replaced");
  nft.run("delete table ip skein-vips");
  assert.equal(await ask(), "a 10.0.1.3", "the last NAT table removed");
  socket.destroy();
});

test("a socket waiting on a removed task is aborted immediately; an unreplied one tries another task", async () => {
  await using lab = new Lab();
  const { caller, b } = await overlay(lab);
  lab.nft(b, "add table ip silence; add chain ip silence in { type filter hook input priority 0; policy drop; }");
  lab.nft(caller, renderVips([{ ...web, backends: ["10.0.1.4"] }]));
  const waiting = tcpConnectIn(caller, "10.0.1.2", 80);
  const failure = new Promise<string>((resolve) =>
    waiting.on("error", (error: NodeJS.ErrnoException) => resolve(error.code ?? "")),
  );
  waiting.write("?");
  await new Promise((resolve) => waiting.once("data", resolve));
  lab.nft(caller, renderVips([{ ...web, backends: ["10.0.1.5"] }]));
  const trying = tcpConnectIn(caller, "10.0.1.2", 80);
  const connected = new Promise((resolve) => trying.once("connect", resolve));
  using conntrack = openConntrack(caller);
  await eventually("both connections are tracked", () => conntrack.count() >= 2);
  lab.nft(caller, renderVips([{ ...web, backends: ["10.0.1.4"] }]));

  const flows = await conntrack.take({ family: 4, replySrc: ["10.0.1.4", "10.0.1.5"] });
  const { localPort } = waiting;
  const tuple = { protocol: 6, src: "10.0.1.3", dst: "10.0.1.2", dstPort: 80, closed: false };
  assert.deepEqual(
    flows.find(({ replied: answered }) => answered),
    { ...tuple, srcPort: localPort, replied: true },
  );
  assert.deepEqual(
    flows.find(({ replied: answered }) => !answered),
    { ...tuple, srcPort: trying.localPort, replied: false },
  );
  const answered = flows.filter((flow) => flow.replied);
  assert.equal(abortTcp(caller, answered), 1);
  assert.equal(await failure, "ECONNABORTED");
  assert.equal(abortTcp(caller, answered), 0, "no socket any more");
  await connected;
  trying.destroy();
});

test("connections to a task's own address are found without conntrack, and aborted immediately", async () => {
  await using lab = new Lab();
  const { b } = await overlay(lab);
  // The second as Java does it: by a socket of both families.
  for (const address of ["10.0.1.4", "::ffff:10.0.1.4"]) {
    const script = `require("net").connect(80, "${address}").on("connect", function () { console.log(this.localPort) })
      .on("error", ({ code }) => console.log(code));`;
    const { stdout } = b.run(() => spawn(process.execPath, ["-e", script], { stdio: ["ignore", "pipe", "inherit"] }));
    const said = createInterface({ input: stdout })[Symbol.asyncIterator]();
    const srcPort = Number((await said.next()).value);
    const open = tcpConnectionsTo(b, new Set(["10.0.1.4", "10.0.1.9"]));
    assert.deepEqual(open, [{ src: "10.0.1.5", srcPort, dst: "10.0.1.4", dstPort: 80 }]);
    assert.deepEqual(tcpConnectionsTo(b, new Set(["10.0.1.5"])), []);
    assert.equal(abortTcp(b, open), 1);
    assert.equal((await said.next()).value, "ECONNABORTED");
  }
});

test("a VIP leads to every task over SCTP, and replies come from the VIP", async () => {
  await using lab = new Lab();
  const { caller, a, b } = await overlay(lab);
  lab.nft(caller, renderVips([web]));
  using asking = new SctpSocket(caller);
  using atA = new SctpSocket(a);
  using atB = new SctpSocket(b);
  // Resolve both neighbours first.
  caller.run(() => execFileSync("sh", ["-c", "ping -c1 -W1 10.0.1.4 && ping -c1 -W1 10.0.1.5"]));
  for (let port = 40_000; port < 40_020; port++) asking.send("10.0.1.2", port, 9_000, INIT);
  const [first, second] = [atA.received(), atB.received()];
  await eventually("all packets arrive", () => atA.received().length + atB.received().length === 20);
  assert.ok(first.length > 0 && second.length > 0, `${first.length} and ${second.length}`);
  for (const packet of [...first, ...second]) assert.deepEqual([packet.from, packet.dstPort], ["10.0.1.3", 9_000]);
  const port = first[0]?.srcPort ?? 0;
  atA.send("10.0.1.3", 9_000, port, INIT_ACK, TAG);
  await eventually("the reply arrives", () => asking.received().length > 0);
  assert.deepEqual(asking.received(), [{ from: "10.0.1.2", srcPort: 9_000, dstPort: port, chunk: INIT_ACK }]);
});

test("while tasks take each other's places, and their service grows and shrinks, each new connection gets one", async () => {
  using ns = scratchNetNs();
  using nft = openNft(ns);
  // A datagram that is dropped leaves no connection: each is a first one.
  nft.run(`table ip watch {
    counter sent {}
    counter dealt {}
    chain before { type filter hook output priority -300; udp dport 9 counter name sent; }
    chain after { type filter hook output priority 0; ip daddr 127.1.0.0/16 counter name dealt; drop; }
  }`);
  const count = (name: string) =>
    Number(/"packets":(\d+)/.exec(JSON.stringify(nft.list(`counter ip watch ${name}`)))?.[1]);
  const sizes = [...Array(40).fill(1), 2, 5, MAX_SHARED_MAP_TASKS, MAX_SHARED_MAP_TASKS + 1, MAX_SHARED_MAP_TASKS + 2];
  const tables = sizes.map((length, turn) =>
    vipTable([{ id: "web", vip: "127.9.9.9", backends: Array.from({ length }, (_, n) => `127.1.${turn}.${n + 1}`) }]),
  );
  let loaded = tables.at(-1) ?? assert.fail();
  nft.run(replaceScript(loaded));
  const script = `const out = dgram.createSocket("udp4"), send = () => out.send("x", send); out.connect(9, "127.9.9.9", send)`;
  const sender = ns.run(() => spawn(process.execPath, ["-e", script], { stdio: "inherit" }));
  const ended = once(sender, "exit");
  try {
    // An emulated machine sends fewer.
    for (const end = Date.now() + 10_000; count("sent") < (Date.now() < end ? 100_000 : 5_000);) {
      for (const table of tables) {
        change(nft, loaded, table);
        loaded = table;
      }
      await setImmediate();
      assert.equal(sender.exitCode, null);
    }
  } finally {
    sender.kill();
    await ended;
  }
  assert.equal(count("dealt"), count("sent"));
});
