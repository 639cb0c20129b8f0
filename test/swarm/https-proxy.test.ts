/** How HAProxy passes requests to a service. It needs a network the first time. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { ServerResponse } from "node:http";
import { connect } from "node:http2";
import { createConnection } from "node:net";
import { Agent } from "node:https";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { connect as tlsConnect } from "node:tls";
import { proxyHeader } from "../../src/network/userland-proxy/proxy-protocol.ts";
import { proxyPorts, relayPorts } from "../../src/swarm/https/haproxy.ts";
import { systemClock } from "../../src/base/time/clock.ts";
import { abstractPath } from "../../src/engine/swarm/proxy-socket.ts";
import {
  COUNTERS_COMMAND,
  COUNTERS_SOCKET,
  countedSince,
  parseCounters,
} from "../../src/swarm/https/haproxy-counters.ts";
import { PAGE_CHECK_SOCKET, pageStatus } from "../../src/swarm/https/page-check.ts";
import { localProxy } from "../support/https/local-proxy.ts";
import { consistently, eventually, hold } from "../support/wait.ts";

const A = "a.example.com";
const URL_A = `https://${A}/`;
const upgrade = { headers: { connection: "upgrade", upgrade: "echo" } };

test("only GET, HEAD and OPTIONS without a body or an upgrade share connections, each of them briefly", async (t) => {
  const proxy = await localProxy(t);
  const seen: { socket: unknown; closes: boolean }[] = [];
  const { server } = await proxy.site("shop", A, {}, ({ socket, headers }) => {
    seen.push({ socket, closes: headers.connection === "close" });
  });
  await proxy.start();
  const last = () => seen.at(-1) ?? assert.fail();
  for (const method of ["GET", "HEAD", "OPTIONS"]) {
    seen.length = 0;
    // Each of HAProxy's threads has its own connections.
    await eventually(`a ${method} reuses a connection`, async () => {
      for (const _ of [1, 2, 3]) await proxy.fetch(URL_A, { method });
      return new Set(seen.map(({ socket }) => socket)).size < seen.length;
    });
  }
  const others = [
    ...["POST", "PUT", "DELETE", "PATCH"].map((method) => [{ method }] as const),
    [{ headers: { "content-length": "1" } }, "x"],
    [{ headers: { "transfer-encoding": "chunked" } }, "x"],
  ] as const;
  for (const [options, body] of others) {
    await proxy.echo(URL_A, options, body);
    assert.ok(last().closes, JSON.stringify(options));
  }
  const session = connect(`https://${proxy.host}:8443`, { servername: A, rejectUnauthorized: false });
  await text(session.request({ ":authority": A }, { endStream: false }).end("x"));
  session.close();
  assert.ok(last().closes, "a GET with a body of unknown length, over HTTP/2");

  const { connection } = await proxy.echo(URL_A);
  await hold("the period of reuse", 250);
  assert.notEqual((await proxy.echo(URL_A)).connection, connection);
  const open = () => new Promise((resolve) => server.getConnections((_, count) => resolve(count)));
  await eventually("the pool is empty", async () => (await open()) === 0);
});

test("under constant load, each period of reuse needs only about one connection for each client", async (t) => {
  const proxy = await localProxy(t);
  const { server } = await proxy.site("shop", A);
  await proxy.start();
  let connections = 0;
  server.on("connection", () => connections++);
  const agent = new Agent({ keepAlive: true });
  t.after(() => agent.destroy());
  const periods = new Set<number>();
  const clients = Array.from({ length: 16 }, async () => {
    while (periods.add(Math.floor(Date.now() / 250)).size < 8) await proxy.echo(URL_A, { agent });
  });
  await Promise.all(clients);
  assert.ok(connections <= 2 * clients.length * periods.size, `${connections} connections`);
});

test("a GET without a response is repeated once, and no other request is", async (t) => {
  const proxy = await localProxy(t);
  let toDrop = 0;
  let received = 0;
  await proxy.site("shop", A, {}, ({ socket }) => {
    received++;
    return toDrop-- > 0 && socket.destroy();
  });
  await proxy.start();
  const outcome = async (drops: number, ...args: [options?: object, body?: string]) => {
    toDrop = 0;
    await Promise.all([1, 2, 3].map(() => proxy.echo(URL_A)));
    [toDrop, received] = [drops, 0];
    const { status } = await proxy.fetch(`${URL_A}dropped`, ...args);
    return [status, received];
  };
  assert.deepEqual(await outcome(1), [200, 2]);
  assert.deepEqual(await outcome(9), [502, 2]);
  assert.deepEqual(await outcome(1, { method: "POST" }, "x"), [502, 1]);
  assert.deepEqual(await outcome(1, upgrade), [502, 1]);
  const logged = () => [...proxy.log().matchAll(/^127\S+ \S+ (\S+) "(\w+) \/dropped \S+ (\d+) \d+ \d+ (.*)/gm)];
  await eventually("the requests are logged", () => logged().length >= 4);
  assert.deepEqual(
    logged().map((found) => found.slice(1).join(" ")),
    [`${A} GET 200 shop:3000 --`, ...["GET", "POST", "GET"].map((method) => `${A} ${method} 502 shop:3000 SH`)],
  );
});

test("a GET still waits for a service that refuses several connections", async (t) => {
  const proxy = await localProxy(t);
  const shop = await proxy.site("shop", A);
  await proxy.start();
  await proxy.echo(URL_A);
  shop.stop();
  const pending = proxy.echo(URL_A);
  await hold("the outage", 2_200);
  await shop.listen();
  assert.equal((await pending).service, "shop");
});

test("a silent body ends its request, but a slow one, a silent response and a silent tunnel do not", async (t) => {
  const proxy = await localProxy(t);
  const waiting: ServerResponse[] = [];
  let aborted = 0;
  const { server } = await proxy.site("shop", A, {}, (request, response) => {
    request.on("error", () => aborted++);
    if (request.url === "/events") response.write("first ");
    return ["/events", "/slow"].includes(request.url ?? "") && waiting.push(response) && request.resume();
  });
  server.on("upgrade", (_, socket) => {
    socket.on("error", () => {}).write("HTTP/1.1 101 OK\r\nUpgrade: echo\r\nConnection: Upgrade\r\n\r\n");
    socket.pipe(socket);
  });
  proxy.edits.push(["set-timeout client 1m ", "set-timeout client 2s "]);
  await proxy.start();
  const post = { method: "POST" };
  const streams = [proxy.fetch(`${URL_A}events`, post, "x"), proxy.fetch(`${URL_A}slow`, post, "x")];
  const [, tunnel] = await once(proxy.open(URL_A, upgrade).end(), "upgrade");
  const stalled = [{ "content-length": "9" }, {}].map(async (headers) => {
    const request = proxy.open(URL_A, { ...post, headers }).on("error", () => {});
    request.write("x");
    return (await once(request, "response"))[0].statusCode;
  });
  const session = connect(`https://${proxy.host}:8443`, { servername: A, rejectUnauthorized: false });
  t.after(() => session.destroy());
  const stream = session.request({ ":authority": A, ":method": "POST" }).on("error", () => {});
  stream.write("x");
  stalled.push(once(stream, "response").then(([headers]) => headers[":status"]));
  const slow = proxy.open(URL_A, post);
  for (let piece = 0; piece < 12; piece++) {
    slow.write("x");
    await hold("the pace of the upload", 250);
  }
  assert.equal((await once(slow.end(), "response"))[0].statusCode, 200);
  assert.deepEqual(await Promise.all(stalled), [400, 400, 400]);
  await eventually("the service is rid of them", () => aborted === 3);
  await consistently("the tunnel stays open", () => !tunnel.destroyed, 200);
  tunnel.write("ping");
  assert.equal(String(await once(tunnel, "data")), "ping");
  tunnel.destroy();
  for (const response of waiting) response.end("last");
  assert.deepEqual(
    (await Promise.all(streams)).map(({ body }) => body),
    ["first last", "last"],
  );
});

test("a load balancer has a path to check, and only a trusted one sets the scheme and the address", async (t) => {
  const proxy = await localProxy(t, { trustedProxies: ["127.85.0.0/16", "10.0.0.0/8"] });
  await proxy.site("shop", A);
  await proxy.start();
  for (const url of ["http://192.0.2.1", `https://${A}`])
    assert.equal((await proxy.fetch(`${url}/.well-known/skein/health`)).status, 200);
  const from = (localAddress: string, scheme: string, chain = "192.0.2.7") => ({
    localAddress,
    headers: { "x-forwarded-proto": scheme, "x-forwarded-for": chain },
  });
  const { headers } = await proxy.echo(`http://${A}/`, from("127.85.0.1", "https"));
  assert.deepEqual([headers["x-forwarded-proto"], headers["x-forwarded-for"]], ["https", "192.0.2.7"]);
  const redirected = [
    await proxy.fetch(`http://${A}/`, from("127.86.0.1", "https")),
    await proxy.fetch(`http://${A}/`, from("127.85.0.1", "https, http")),
    await proxy.fetch(URL_A, from("127.85.0.1", "http")),
  ];
  assert.deepEqual(
    redirected.map((response) => response.headers.location),
    [URL_A, URL_A, URL_A],
  );
  const client = async (...args: Parameters<typeof from>) =>
    (await proxy.echo(URL_A, from(...args))).headers["x-real-ip"];
  assert.equal(await client("127.86.0.1", "http"), "127.86.0.1");
  assert.equal(await client("127.85.0.1", "https", "192.0.2.7, 10.200.0.1"), "192.0.2.7");
  const onIngress = proxy.world.control.networks().find(({ spec }) => spec?.ingress)?.ipam?.configs[0]?.gateway;
  assert.equal(await client("127.85.0.1", "https", `192.0.2.7, ${onIngress}`), onIngress);
});

test("a PROXY header is believed only on a relay port, and from ingress", async (t) => {
  const proxy = await localProxy(t);
  await proxy.site("shop", A);
  proxy.edits.push([/(?<=reject if relayed !\{ src )\S+/g, "127.85.0.0/24"]);
  await proxy.start();
  const send = (port: number, localAddress: string) => {
    const socket = createConnection({ host: proxy.host, port, localAddress });
    socket.write(proxyHeader({ address: "2001:db8::7", port: 50_000 }, { address: "2001:db8::1", port: 443 }));
    const options = {
      agent: undefined,
      createConnection: () => tlsConnect({ socket, servername: A, rejectUnauthorized: false }),
    };
    return proxy.echo(URL_A, options);
  };
  assert.equal((await send(relayPorts.https, "127.85.0.1")).headers["x-forwarded-for"], "2001:db8::7");
  await assert.rejects(send(relayPorts.https, "127.86.0.1"));
  await assert.rejects(send(proxyPorts.https, "127.85.0.1"));
});

test("the counters have each domain's requests once, and the page check follows redirects and is not counted", async (t) => {
  const proxy = await localProxy(t);
  let isCut = false;
  const { stop } = await proxy.site("shop", `${A},b.example.com`, {}, ({ url, socket }, response) => {
    if (url === "/cut" && !isCut) {
      isCut = true;
      return socket.destroy();
    }
    if (url === "/") return response.writeHead(302, { location: "/fail" }).end();
    return url === "/fail" && response.writeHead(500).end();
  });
  await proxy.start();
  const open = (name: string) => createConnection(abstractPath(proxy.host + name));
  const counted = async () => {
    const socket = open(COUNTERS_SOCKET);
    socket.write(COUNTERS_COMMAND);
    const routes = countedSince(undefined, parseCounters(await text(socket)));
    return routes.map(({ service, domain, requests, errors }) => `${service} ${domain} ${requests} ${errors}`).sort();
  };
  for (const path of ["ok", "cut", "fail"]) await proxy.fetch(URL_A + path);
  await proxy.fetch("https://b.example.com/ok", { method: "POST" }, "x");
  await proxy.fetch(`http://${A}/redirected`);
  await proxy.fetch("http://unknown.example.com/");
  assert.equal(await pageStatus(URL_A, () => open(PAGE_CHECK_SOCKET), systemClock), 500);
  assert.equal(await pageStatus(`${URL_A}ok`, () => open(PAGE_CHECK_SOCKET), systemClock), 200);
  assert.deepEqual(await counted(), [`shop ${A} 3 1`, "shop b.example.com 1 0"]);
  stop();
  assert.equal((await proxy.fetch(`${URL_A}ok`, { method: "POST" }, "x")).status, 503);
  assert.deepEqual(await counted(), [`shop ${A} 4 2`, "shop b.example.com 1 0"]);
});

test("a request that gets no response counts with the time that it has waited", async (t) => {
  const proxy = await localProxy(t);
  await proxy.site("shop", A, {}, ({ socket }) => setTimeout(() => socket.destroy(), 300));
  await proxy.start();
  assert.equal((await proxy.fetch(URL_A, { method: "POST" }, "x")).status, 502);
  const socket = createConnection(abstractPath(proxy.host + COUNTERS_SOCKET));
  socket.write(COUNTERS_COMMAND);
  const [route] = countedSince(undefined, parseCounters(await text(socket)));
  assert.ok(route && route.responseMs >= 250, JSON.stringify(route));
});
