/** The userland proxy's thread: backpressure, limits, independence from the event loop, and crashes. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import net from "node:net";
import { after, test } from "node:test";
import { createLogger } from "../../../../src/base/log.ts";
import { close } from "../../../../src/kernel/sockets/epoll.ts";
import { hostSocket } from "../../../../src/kernel/sockets/socket.ts";
import { UserlandProxy } from "../../../../src/network/userland-proxy/proxy.ts";
import type { FixedRoute } from "../../../../src/network/userland-proxy/types.ts";
import { eventually, stalledAt, HANG_TIMEOUT_MS } from "../../../support/wait.ts";

const proxy = new UserlandProxy();
const lines: string[] = [];
const log = createLogger((line) => lines.push(line));

/** A server on loopback behind a proxied port. */
async function proxied(serve: (socket: net.Socket) => void, maxClients?: number) {
  const server = net.createServer({ allowHalfOpen: true }, (socket) => {
    socket.on("error", () => {});
    serve(socket);
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  after(() => server.close());
  return {
    server,
    ...proxiedTo({ address: "127.0.0.1", port: (server.address() as net.AddressInfo).port }, maxClients),
  };
}

function proxiedTo(route: FixedRoute, maxClients?: number) {
  const { fd, port } = hostSocket("tcp", "127.0.0.1", 0);
  const listener = proxy.listen({ fd, route, maxClients, log });
  after(() => listener.close("reset"));
  return { port, listener };
}

async function connect(port: number): Promise<net.Socket> {
  const socket = net.connect({ host: "127.0.0.1", port, allowHalfOpen: true });
  socket.on("error", () => {});
  await once(socket, "connect");
  return socket;
}

const echo = (socket: net.Socket) => void socket.pipe(socket);

async function talks(socket: net.Socket, word: string): Promise<boolean> {
  socket.write(word);
  const [data] = (await once(socket, "data", { signal: AbortSignal.timeout(HANG_TIMEOUT_MS) })) as [Buffer];
  return data.toString() === word;
}

test("a slow reader applies backpressure to its writer without blocking others or losing data", async () => {
  const reading = Promise.withResolvers<void>();
  const received = Promise.withResolvers<string>();
  const { port } = await proxied((socket) => {
    socket.once("data", async (first) => {
      if (String(first) === "hello") return void socket.end(first);
      const hash = createHash("sha1").update(first);
      socket.pause();
      await reading.promise;
      socket.on("data", (data) => hash.update(data));
      socket.on("end", () => received.resolve(hash.digest("hex")));
      socket.resume();
    });
  });
  const fast = await connect(port);
  const pieces = Array.from({ length: 40 }, () => randomBytes(1 << 20));
  let taken = 0;
  for (const piece of pieces) fast.write(piece, () => taken++);
  fast.end();
  await stalledAt(() => taken, 50);
  const other = await connect(port);
  assert.ok(await talks(other, "hello"));
  other.destroy();
  assert.ok(taken < pieces.length, "the writer was never blocked");
  reading.resolve();
  assert.equal(await received.promise, createHash("sha1").update(Buffer.concat(pieces)).digest("hex"));
  fast.destroy();
});

test("at the connection limit clients wait for a free slot, and a warning is logged", async () => {
  const { port } = await proxied(echo, 2);
  const first = await connect(port);
  const second = await connect(port);
  assert.ok((await talks(first, "a")) && (await talks(second, "b")));
  const third = await connect(port);
  third.write("c");
  const answered = once(third, "data");
  await eventually("the warning", () => lines.some((line) => line.includes("reached its connection limit")));
  assert.equal(third.bytesRead, 0);
  first.destroy();
  assert.equal(String((await answered)[0]), "c");
  for (const socket of [second, third]) socket.destroy();
});

test("connections are proxied while the daemon's event loop is blocked", async () => {
  const child = (script: string, ...args: string[]) =>
    execFileSync(process.execPath, ["-e", script, ...args], { encoding: "utf8", timeout: 20_000 });
  const waker = await connect((await proxied(echo)).port);
  assert.ok(await talks(waker, "wake up"));
  waker.destroy();
  // The child is both client and server. This process waits for it synchronously.
  const { fd, port } = hostSocket("tcp", "127.0.0.1", 0);
  const behind = hostSocket("tcp", "127.0.0.1", 0);
  const listener = proxy.listen({ fd, route: { address: "127.0.0.1", port: behind.port }, log });
  close(behind.fd);
  const said = child(
    `const net = require("node:net");
     const [port, behind] = process.argv.slice(1).map(Number);
     const server = net.createServer((socket) => socket.pipe(socket)).listen(behind, "127.0.0.1", () => {
       const client = net.connect(port, "127.0.0.1", () => client.write("still there?"));
       client.on("data", (data) => { process.stdout.write(data); client.destroy(); server.close(); });
     });`,
    String(port),
    String(behind.port),
  );
  assert.equal(said, "still there?");
  listener.close("reset");
});

test("a thread that dies resets its connections, and another one takes its ports over", async () => {
  const { port } = await proxied(echo);
  const socket = await connect(port);
  assert.ok(await talks(socket, "before"));
  const failed = Promise.withResolvers<NodeJS.ErrnoException>();
  socket.once("error", failed.resolve);
  await proxy.fail();
  assert.equal((await failed.promise).code, "ECONNRESET");
  const again = await connect(port);
  assert.ok(await talks(again, "after"));
  again.destroy();
});
