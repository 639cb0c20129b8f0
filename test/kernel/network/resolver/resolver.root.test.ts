/** The resolver in its own namespaces, queried with dig and with sockets. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import dgram from "node:dgram";
import net from "node:net";
import { test } from "node:test";
import { promisify } from "node:util";
import { decode, encode } from "dns-packet";
import { nullLogger } from "../../../../src/base/log.ts";
import { openConntrack } from "../../../../src/kernel/netfilter/conntrack.ts";
import { scratchNetNs } from "../../../../src/kernel/netns.ts";
import { openNft } from "../../../../src/kernel/netfilter/nft.ts";
import { tcpConnectIn, udpSocketIn } from "../../../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../../../support/listener.ts";
import type { NetNs } from "../../../../src/kernel/types.ts";
import { replaceScript } from "../../../../src/network/plan/nft-table.ts";
import { Framer, withLengthPrefix } from "../../../../src/network/dns/resolver/framing.ts";
import { closeSockets, openSockets, startResolver } from "../../../../src/network/dns/resolver/resolver.ts";
import { nftTable, translatingTable } from "../../../../src/network/dns/resolver/nft-redirect.ts";
import { resolveIn } from "../../../support/dns-client.ts";
import type { NameView, ResolverOptions, Upstream } from "../../../../src/network/dns/resolver/types.ts";

const many = { ipv4: Array.from({ length: 60 }, (_, i) => `10.0.2.${i}`), ipv6: [] };
const names: Record<string, { ipv4: string[]; ipv6: string[] }> = { web: { ipv4: ["10.0.1.2"], ipv6: [] }, many };
const view: NameView = { networks: () => [{ name: "n", lookup: (name) => names[name], reverse: () => undefined }] };

function serve(options: Omit<ResolverOptions, "sockets">) {
  const sockets = openSockets(options.ns);
  const resolver = startResolver({ ...options, sockets });
  return {
    ports: sockets.ports,
    setUpstreams: (upstreams: readonly Upstream[]) => resolver.setUpstreams(upstreams),
    stats: () => resolver.stats(),
    [Symbol.dispose]() {
      resolver[Symbol.dispose]();
      closeSockets(sockets);
    },
  };
}

async function dig(ns: NetNs, ...args: string[]): Promise<string> {
  const inside = [`--net=/proc/${process.pid}/fd/${ns.fd}`, "dig", "@127.0.0.11", "+tries=1"];
  return (await promisify(execFile)("nsenter", [...inside, ...args])).stdout;
}

/** A DNS server that responds to every A query with one address, over UDP and TCP. */
function fakeUpstream(udp: dgram.Socket, tcp: net.Server, address: string): void {
  const reply = (query: Buffer) => {
    const { id, questions } = decode(query);
    return encode({
      type: "response",
      id: id ?? 0,
      questions: questions ?? [],
      answers: [{ type: "A", name: questions?.[0]?.name ?? "", data: address }],
    });
  };
  udp.on("message", (query, from) => udp.send(reply(query), from.port, from.address));
  tcp.on("connection", (socket) => {
    const framer = new Framer();
    socket.on("data", (chunk: Buffer) => {
      for (const query of framer.push(chunk)) socket.write(withLengthPrefix(reply(query)));
    });
    socket.on("error", () => {});
  });
}

test("dig finds names at 127.0.0.11 port 53, over UDP and TCP, truncated and whole", async () => {
  using ns = scratchNetNs();
  using resolver = serve({ ns, view, upstreams: [], log: nullLogger });
  using nft = openNft(ns);
  // The table that an earlier version left, which points to other ports.
  nft.run(replaceScript(translatingTable({ udp: 9, tcp: 9 })));
  nft.run(nftTable(resolver.ports));
  nft.run(nftTable(resolver.ports));
  assert.equal((await dig(ns, "+short", "web")).trim(), "10.0.1.2");
  assert.equal((await dig(ns, "+short", "+tcp", "WEB.n")).trim(), "10.0.1.2");
  assert.match(await dig(ns, "+noedns", "+ignore", "many"), /flags: qr tc rd ra/);
  assert.equal((await dig(ns, "+noedns", "+short", "many")).trim().split("\n").length, 60);
  assert.match(await dig(ns, "nothing.example"), /status: NXDOMAIN/);
  assert.match(await dig(ns, "-t", "AAAA", "web"), /status: NOERROR[\s\S]*ANSWER: 0/);
  // The earlier table's tracking ends a moment after it.
  using conntrack = openConntrack(ns);
  const before = conntrack.count();
  assert.equal((await dig(ns, "+short", "web")).trim(), "10.0.1.2");
  assert.ok(conntrack.count() <= before, "no connection is tracked for it");
});

test("kernels without the netdev ingress hook use NAT for queries", async () => {
  using ns = scratchNetNs();
  using resolver = serve({ ns, view, upstreams: [], log: nullLogger });
  using nft = openNft(ns);
  nft.run(replaceScript(translatingTable(resolver.ports)));
  assert.equal((await dig(ns, "+short", "web")).trim(), "10.0.1.2");
  assert.equal((await dig(ns, "+short", "+tcp", "WEB.n")).trim(), "10.0.1.2");
});

test("unknown names are forwarded from the host's or the sandbox's namespace, over UDP and TCP", async () => {
  using ns = scratchNetNs();
  const sockets = [
    { udp: dgram.createSocket("udp4"), tcp: net.createServer(), address: "192.0.2.1" },
    {
      udp: await udpSocketIn(ns, "127.0.0.1", 5301),
      tcp: await tcpListenerIn(ns, "127.0.0.1", 5301),
      address: "192.0.2.2",
    },
  ];
  const [host, inside] = sockets;
  assert.ok(host && inside);
  await new Promise<void>((resolve) => host.udp.bind(0, "127.0.0.1", resolve));
  const { port } = host.udp.address();
  await new Promise<void>((resolve) => host.tcp.listen(port, "127.0.0.1", resolve));
  for (const { udp, tcp, address } of sockets) fakeUpstream(udp, tcp, address);
  try {
    const dead: Upstream = { address: "127.0.0.1", port: 9, from: "sandbox" };
    using resolver = serve({
      ns,
      view,
      upstreams: [dead, { address: "127.0.0.1", port }],
      log: nullLogger,
    });
    using nft = openNft(ns);
    nft.run(nftTable(resolver.ports));
    // The first server is down. Its refusal is detected immediately, not after four seconds.
    assert.equal((await dig(ns, "+short", "+time=2", "example.com")).trim(), "192.0.2.1");
    assert.equal((await dig(ns, "+short", "+time=2", "+tcp", "example.com")).trim(), "192.0.2.1");
    resolver.setUpstreams([{ address: "127.0.0.1", port: 5301, from: "sandbox" }]);
    assert.equal((await dig(ns, "+short", "+time=2", "example.com")).trim(), "192.0.2.2");
    assert.equal((await dig(ns, "+short", "+time=2", "+tcp", "example.com")).trim(), "192.0.2.2");
    assert.deepEqual(
      { ...resolver.stats(), queries: undefined },
      { queries: undefined, forwarded: 4, failed: 0, pending: 0 },
    );
  } finally {
    for (const { udp, tcp } of sockets) {
      udp.close();
      tcp.close();
    }
  }
});

test("a TCP connection may pipeline many queries and half-close after the last", async () => {
  using ns = scratchNetNs();
  using resolver = serve({ ns, view, upstreams: [], log: nullLogger });
  const socket = tcpConnectIn(ns, "127.0.0.11", resolver.ports.tcp);
  const stream = Array.from({ length: 100 }, (_, id) =>
    withLengthPrefix(encode({ type: "query", id, questions: [{ type: "A", name: id % 2 ? "web" : "nothing" }] })),
  );
  socket.end(Buffer.concat(stream));
  const framer = new Framer();
  const got: Buffer[] = [];
  for await (const chunk of socket) got.push(...framer.push(chunk as Buffer));
  assert.deepEqual(
    got.map((message) => message.readUInt16BE(0)).sort((a, b) => a - b),
    Array.from({ length: 100 }, (_, id) => id),
  );
});

test("a draining resolver finishes its slow queries and its connections, and leaves new ones to its successor", async () => {
  using ns = scratchNetNs();
  using stack = new DisposableStack();
  const sockets = stack.adopt(openSockets(ns), closeSockets);
  stack.use(openNft(ns)).run(nftTable(sockets.ports));
  const [asked, upstream] = [Promise.withResolvers<Buffer>(), Promise.withResolvers<Buffer>()];
  const intercept = (query: Buffer) => {
    asked.resolve(query);
    return upstream.promise;
  };
  using old = startResolver({ ns, sockets, view, upstreams: [], intercept, log: nullLogger });
  const connection = tcpConnectIn(ns, "127.0.0.11", 53);
  const askOverTcp = async () => {
    connection.write(withLengthPrefix(encode({ type: "query", questions: [{ type: "A", name: "web" }] })));
    const [chunk] = await once(connection, "data");
    assert.equal(decode(chunk.subarray(2)).answers?.length, 1);
  };
  await askOverTcp();
  const slow = resolveIn(ns, "slow.example");
  const { id = 0, questions } = decode(await asked.promise);

  let isDrained = false;
  const drained = old.drain().then(() => {
    isDrained = true;
  });
  const waiting = Promise.all([resolveIn(ns, "web"), resolveIn(ns, "web", "tcp")]);
  await askOverTcp();
  using successor = startResolver({ ns, sockets, view, upstreams: [], log: nullLogger });
  assert.deepEqual(await waiting, ["10.0.1.2", "10.0.1.2"]);
  assert.equal(successor.stats().queries, 2);
  connection.end();
  await once(connection, "close");
  assert.ok(!isDrained);
  const answers = [{ type: "A", name: "slow.example", data: "192.0.2.1" } as const];
  upstream.resolve(encode({ type: "response", id, questions, answers }));
  assert.equal(await slow, "192.0.2.1");
  await drained;
});
