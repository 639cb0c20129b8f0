import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync, statSync } from "node:fs";
import { request as httpRequest, type IncomingMessage, type Server } from "node:http";
import { performServerHandshake } from "node:http2";
import { type AddressInfo, connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text as textOf } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { listenUnix } from "../../../../src/api/http/listen.ts";
import { empty, hijack, json, jsonStream, RAW_STREAM, upgrade, webSocket } from "../../../../src/api/http/reply.ts";
import { parseFilters } from "../../../../src/api/http/request.ts";
import { Router, route } from "../../../../src/api/http/router.ts";
import { createHttpServer } from "../../../../src/api/http/server.ts";
import { stdcopyFrame } from "../../../../src/api/http/stdcopy.ts";
import { createUnframer } from "../../../support/unframer.ts";
import { conflict } from "../../../../src/base/errors.ts";
import { int, list, optional, str, struct } from "../../../../src/base/go-json.ts";
import { GrpcError, status as grpcStatus } from "../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { consistently, eventually, hold } from "../../../support/wait.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-api-"));
const socketPath = join(dir, "s.sock");
const router = new Router();
let server: Server;
let readingBodies = 0;
let flooded = 0;
let waiting = 0;
let abortSeen: () => void = () => {};

before(async () => {
  router.add([
    route("GET", "/_ping", () => json("OK")),
    route("GET", "/images/:name*/json", (r) => json({ name: r.params.name })),
    route("POST", "/echo", async (r) => json(await r.json(struct({ Name: str, N: int, L: optional(list(str)) })))),
    route("POST", "/strict", async (r) => json(await r.json(struct({ Name: str }), { required: true }))),
    route("DELETE", "/containers/:name", () => {
      throw conflict("busy");
    }),
    route("GET", "/twice", () => {
      using undo = new DisposableStack();
      undo.defer(() => assert.fail("not cleared up"));
      throw conflict("busy");
    }),
    route("GET", "/unreached", () => {
      throw new GrpcError(grpcStatus.UNAVAILABLE, "Connection dropped");
    }),
    route("POST", "/nothing", () => empty()),
    route("GET", "/stream", () =>
      jsonStream(
        (async function* () {
          yield { a: 1 };
          throw new Error("broke");
        })(),
      ),
    ),
    route("GET", "/wait", (r) => {
      const done = Promise.withResolvers<never>();
      waiting++;
      r.signal.addEventListener("abort", () => {
        waiting--;
        abortSeen();
        done.reject(r.signal.reason);
      });
      return done.promise;
    }),
    route("POST", "/shout", async (r) => {
      readingBodies++;
      const { Prefix: prefix } = await r.json(struct({ Prefix: str })).finally(() => readingBodies--);
      return hijack(RAW_STREAM, async (stream) => {
        for await (const chunk of stream.input.iterator({ destroyOnReturn: false }))
          await stream.write(Buffer.from(prefix + String(chunk).toUpperCase()));
      });
    }),
    route("POST", "/cat", () =>
      hijack(RAW_STREAM, async (stream) => {
        for await (const chunk of stream.input.iterator({ destroyOnReturn: false })) await stream.write(chunk);
      }),
    ),
    route("POST", "/flood", () =>
      hijack(RAW_STREAM, async (stream) => {
        for (flooded = 0; flooded < 10_000; flooded++) await stream.write(Buffer.alloc(8), Buffer.alloc(992));
      }),
    ),
    route("POST", "/silent", () =>
      hijack(RAW_STREAM, async ({ input, signal }) => {
        input.resume();
        await once(signal, "abort");
        abortSeen();
      }),
    ),
    route("GET", "/late/:how", async ({ params }) => {
      await hold("a slow handler", 30);
      if (params.how === "badly") throw conflict("busy");
      return json("late");
    }),
    route("POST", "/grpc", () => upgrade("h2c", (socket) => void performServerHandshake(socket))),
    route("POST", "/deaf", () => hijack(RAW_STREAM, (stream) => stream.write(Buffer.from("bye")))),
  ]);
  server = createHttpServer({ router, log: nullLogger, headers: () => ({ Ostype: "linux" }) });
  await listenUnix(server, socketPath);
});

after(() => {
  server.close();
  server.closeAllConnections();
  rmSync(dir, { recursive: true });
});

function call(
  method: string,
  path: string,
  body?: string,
): Promise<{ status: number; body: string; headers: IncomingMessage["headers"] }> {
  return new Promise((resolve, reject) => {
    const req = httpRequest(
      { socketPath, method, path, headers: body ? { "content-type": "application/json" } : {} },
      (res) => {
        let text = "";
        res.on("data", (d) => {
          text += d;
        });
        res.on("end", () => resolve({ status: res.statusCode ?? 0, body: text, headers: res.headers }));
      },
    );
    req.on("error", reject);
    req.end(body);
  });
}

function raw(bytes: string, end = false, port?: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const to = port === undefined ? { path: socketPath } : { port, host: "127.0.0.1" };
    const socket = connect({ ...to, allowHalfOpen: true });
    let text = "";
    socket.on("data", (d) => {
      text += d;
    });
    socket.on("end", () => {
      socket.end();
      resolve(text);
    });
    socket.on("error", reject);
    if (end) socket.end(bytes);
    else socket.write(bytes);
  });
}

test("the socket is for root and its group only", () => {
  assert.equal(statSync(socketPath).mode & 0o777, 0o660);
});

test("a socket that a running daemon listens on is refused", async () => {
  const other = createHttpServer({ router: new Router(), log: nullLogger });
  await assert.rejects(listenUnix(other, socketPath), /another daemon is listening/);
});

test("the version prefix is optional, and unsupported versions get Docker's message", async () => {
  assert.equal((await call("GET", "/_ping")).status, 200);
  const ok = await call("GET", "/v1.24/_ping");
  assert.equal(ok.headers["api-version"], "1.57");
  assert.equal(ok.headers.ostype, "linux");
  const old = await call("GET", "/v1.12/_ping");
  assert.equal(old.status, 400);
  assert.match(old.body, /client version 1\.12 is too old\. Minimum supported API version is 1\.24/);
  assert.match((await call("GET", "/v1.99/_ping")).body, /too new\. Maximum supported API version is 1\.57/);
});

test("the request line and headers may be as long as Docker accepts", async () => {
  const upgradeHeaders = (bytes: number) =>
    `GET /_ping?x=${"x".repeat(bytes)} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n`;
  assert.match(await raw(upgradeHeaders(1_000_000)), /^HTTP\/1.1 200/);
  assert.match(await raw(upgradeHeaders(1 << 20)), /^HTTP\/1.1 400/);
});

test("names may contain slashes and escapes", async () => {
  assert.equal(
    JSON.parse((await call("GET", "/v1.41/images/localhost:5000/a/b%3Ac/json")).body).name,
    "localhost:5000/a/b:c",
  );
  assert.equal((await call("GET", "/images/%zz/json")).status, 400);
});

test("if cleanup after a failure also fails, the first error is returned", async () => {
  const { status, body } = await call("GET", "/twice");
  assert.deepEqual([status, JSON.parse(body)], [409, { message: "busy" }]);
});

test("an unreachable engine component returns 503 with Go's message", async () => {
  const { status, body } = await call("GET", "/unreached");
  const message = "rpc error: code = Unavailable desc = Connection dropped";
  assert.deepEqual([status, JSON.parse(body)], [503, { message }]);
});

test("unknown pages and wrong methods are 404", async () => {
  assert.deepEqual(JSON.parse((await call("GET", "/nope")).body), { message: "page not found" });
  assert.equal((await call("GET", "/nothing")).status, 404);
});

test("bodies are read as Go reads them", async () => {
  const good = await call("POST", "/echo", '{"name":"x","L":null,"Other":1}');
  assert.deepEqual(JSON.parse(good.body), { Name: "x", N: 0 });
  const bad = await call("POST", "/echo", '{"Name":5}');
  assert.equal(bad.status, 400);
  assert.match(bad.body, /cannot unmarshal number into Go struct field Name of type string/);
  assert.equal((await call("POST", "/echo", "{")).status, 400);
});

test("a required body is enforced, and a 5 MB body is accepted", async () => {
  assert.equal((await call("POST", "/strict")).status, 400);
  const Name = "x".repeat(4_900_000);
  assert.equal((await call("POST", "/strict", JSON.stringify({ Name }))).status, 200);
});

test("errors carry their status and message", async () => {
  const answer = await call("DELETE", "/containers/x");
  assert.equal(answer.status, 409);
  assert.deepEqual(JSON.parse(answer.body), { message: "busy" });
  assert.equal((await call("POST", "/nothing")).status, 204);
});

test("an error inside a stream becomes its last document", async () => {
  const lines = (await call("GET", "/stream")).body.trim().split("\r\n");
  assert.deepEqual(
    lines.map((l) => JSON.parse(l)),
    [{ a: 1 }, { errorDetail: { message: "broke" }, error: "broke" }],
  );
});

test("a client disconnect aborts its request", async () => {
  const seen = new Promise<void>((resolve) => {
    abortSeen = resolve;
  });
  const req = httpRequest({ socketPath, path: "/wait" });
  req.on("error", () => {});
  req.end();
  await eventually("the handler runs", () => waiting > 0);
  req.destroy();
  await seen;
});

test("hijack with upgrade: 101, body, then both directions until half-close", async () => {
  const body = '{"Prefix":">"}';
  const text = await raw(
    `POST /v1.41/shout HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}hello`,
    true,
  );
  assert.match(text, /^HTTP\/1\.1 101 UPGRADED\r\n/);
  assert.match(text, /\r\n\r\n>HELLO$/);
});

/** Sends `input` once the response has started, then half-closes. Returns the whole response. */
async function conversation(request: string, input: string): Promise<string> {
  const socket = connect({ path: socketPath, allowHalfOpen: true });
  socket.write(request);
  await once(socket, "readable");
  return await textOf(socket.end(input));
}

test("hijack without upgrade: 200, then the connection is raw both ways", async () => {
  const asJson = "Content-Type: application/json\r\nContent-Length: 14";
  const shouted = await conversation(`POST /shout HTTP/1.1\r\nHost: d\r\n${asJson}\r\n\r\n{"Prefix":">"}`, "hello");
  assert.match(shouted, /^HTTP\/1\.1 200 OK\r\n.*^ostype: linux\r\n.*\r\n\r\n>HELLO$/ims);
  assert.doesNotMatch(shouted, /chunked/);
  for (const rest of ["\r\n", `${asJson}\r\n\r\n{"stdin":true}`]) {
    assert.match(await conversation(`POST /cat HTTP/1.1\r\nHost: d\r\n${rest}`, "hello"), /close\r\n\r\nhello$/);
  }
  const hinted = await conversation("POST /cat HTTP/1.1\r\nHost: d\r\nUpgrade: tcp\r\n\r\n", "hello");
  assert.match(hinted, /^HTTP\/1\.1 101 UPGRADED.*\r\n\r\nhello$/s);
});

test("input sent as the request body gets a chunked response", async () => {
  for (const rest of ["Content-Length: 2\r\n\r\nhi", "Transfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n"]) {
    assert.match(await raw(`POST /cat HTTP/1.1\r\nHost: d\r\n${rest}`), /\r\n\r\n2\r\nhi\r\n0\r\n\r\n$/);
  }
});

test("chunked output applies backpressure when the client does not read", async () => {
  const asked = httpRequest({ socketPath, method: "POST", path: "/flood" }).end("input");
  const [answer] = await once(asked, "response");
  await consistently("the writer is blocked", () => flooded < 5_000, 100);
  assert.equal((await textOf(answer)).length, 10_000_000);
});

test("an upgrade whose body comes in chunks, is announced and never comes, or is broken", async () => {
  const head = (path: string) =>
    `POST ${path} HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nTransfer-Encoding: chunked\r\n\r\n`;
  const body = 'a;x=y\r\n{"Prefix":\r\n4\r\n">"}\r\n0\r\n\r\n';
  assert.match(await raw(`${head("/shout")}${body}hello`, true), /\r\n\r\n>HELLO$/);
  for (const none of ["", "0\r\n\r\n"])
    assert.match(await conversation(head("/cat") + none, "hello"), /tcp\r\n\r\nhello$/);
  for (const broken of ["zz\r\n", "ffffffffff\r\n", "1\r\nabc\r\n", "5\r\nab", "1".repeat(5000)]) {
    assert.equal(await raw(head("/shout") + broken, true), "", broken.slice(0, 20));
    await eventually("the handler stops reading", () => readingBodies === 0);
  }
});

test("the disconnect of an attached client is detected without any output", async () => {
  for (const upgrade of ["", "Connection: Upgrade\r\nUpgrade: tcp\r\n"]) {
    const seen = new Promise<void>((resolve) => {
      abortSeen = resolve;
    });
    const socket = connect(socketPath);
    socket.write(`POST /silent HTTP/1.1\r\nHost: d\r\n${upgrade}\r\n`);
    await once(socket, "data");
    socket.destroy();
    await seen;
  }
});

test("a half-closed client gets a response, absolute URLs work, and malformed requests get a reason", async () => {
  assert.match(await raw("GET /late/well HTTP/1.0\r\n\r\n", true), /^HTTP\/1\.1 200 .*"late"\n$/s);
  assert.match(await raw("GET /late/badly HTTP/1.0\r\n\r\n", true), /^HTTP\/1\.1 409 /);
  assert.equal(await raw("GET /wait HTTP/1.0\r\n\r\n", true), "");
  assert.match(await raw("GET http://docker/v1.41/_ping?x=/ HTTP/1.0\r\n\r\n"), /"OK"\n$/);
  assert.match(await raw("GET /_ping HTTP/1.0\r\nno header\r\n\r\n"), /^HTTP\/1\.1 400 .*Invalid header token/s);
});

test("lines may end in LF alone, as `echo` writes them; the body stays as it is", async () => {
  for (const end of [false, true]) {
    for (const rest of [
      "1.0\n\n",
      "1.0\r\n\n",
      "1.0\n\n\n",
      "1.0\r\n\r\n\n",
      "1.1\nHost: d\n\n",
      "1.1\r\nHost: d\n\r\n",
    ]) {
      const text = await raw(`GET /late/well HTTP/${rest}`, end);
      assert.match(text, /^HTTP\/1\.1 200 .*\r\n\r\n"late"\n$/s, JSON.stringify(rest));
    }
  }
  const body = "a\n\nb\r\n";
  const echoed = await raw(`POST /cat HTTP/1.0\nContent-Length: ${body.length}\n\n${body}`);
  assert.ok(echoed.endsWith(`\r\n\r\n${body}`), echoed);
  const attached = await raw(`POST /cat HTTP/1.1\nHost: d\nConnection: Upgrade\nUpgrade: tcp\n\n${body}`, true);
  assert.ok(attached.startsWith("HTTP/1.1 101 ") && attached.endsWith(`\r\n\r\n${body}`), attached);

  assert.match(await raw("GET /_ping HTTP/1.0\nno header\n\n"), /^HTTP\/1\.1 400 .*Invalid header token/s);
  assert.match(await raw(`GET /_ping HTTP/1.0\nLong: ${"x".repeat(1_100_000)}`), /^HTTP\/1\.1 400 .*overflow/s);
  assert.equal(await raw("GET /_ping HTTP/1.0\nHalf: a", true), "");
});

test("an LF request may arrive line by line, a disconnect is detected, and nothing is served twice", async () => {
  const typed = connect(socketPath);
  for (const line of ["GET /late/well HTTP/1.1\n", "Host: d\n", "\n"]) {
    typed.write(line);
    await hold("a client that types", 20);
  }
  assert.match(Buffer.concat(await typed.toArray()).toString(), /"late"\n$/);

  const { promise, resolve } = Promise.withResolvers<void>();
  abortSeen = resolve;
  const leaving = connect(socketPath);
  leaving.write("GET /wait HTTP/1.0\n\n");
  await eventually("the handler runs", () => waiting > 0);
  leaving.destroy();
  await promise;

  let served = 0;
  const count = () => served++;
  server.on("request", count);
  await raw("POST /nothing HTTP/1.1\r\nHost: d\r\n\r\nPOST /nothing HTTP/1.1\n\n");
  server.off("request", count);
  assert.equal(served, 1);
});

test("a client that is still sending gets the complete output without a connection reset", async () => {
  const head = "POST /deaf HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n";
  for (let turn = 0; turn < 20; turn++) assert.match(await raw(head + "x".repeat(3_000_000)), /\r\n\r\nbye$/);
});

test("an upgrade to an unknown path is an HTTP error", async () => {
  const text = await raw(
    "POST /nope HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 0\r\n\r\n",
  );
  assert.match(text, /^HTTP\/1\.1 404 /);
  assert.match(text, /page not found/);
});

test("stdcopy frames survive any chunk boundaries", () => {
  const all = Buffer.concat([stdcopyFrame("stdout", Buffer.from("out")), stdcopyFrame("stderr", Buffer.from("error"))]);
  const unframe = createUnframer();
  const got = [...all].flatMap((byte) => unframe(Buffer.from([byte])));
  assert.deepEqual(
    got.map((f) => [f.stream, f.data.toString()]),
    [
      ["stdout", "out"],
      ["stderr", "error"],
    ],
  );
});

test("filters in both spellings", () => {
  assert.deepEqual(parseFilters('{"label":{"a=b":true,"c":false}}').get("label"), ["a=b"]);
  assert.deepEqual(parseFilters('{"name":["x","y"]}').get("name"), ["x", "y"]);
  assert.throws(() => parseFilters("[1]"), /invalid filter/);
});

test("WebSocket: messages in both directions, errors before the handshake, and invalid handshakes", async () => {
  const ended = Promise.withResolvers<string>();
  let left = 0;
  router.add([
    route("GET", "/ws", (request) =>
      webSocket(request.query.string("text") === "", async (stream) => {
        if (stream.signal.aborted) left++;
        const said: string[] = [];
        for await (const chunk of stream.input.iterator({ destroyOnReturn: false })) {
          said.push(String(chunk));
          await stream.write(Buffer.from(String(chunk).toUpperCase()));
          if (String(chunk) === "leave") return;
        }
        ended.resolve(said.join());
      }),
    ),
    route("GET", "/busy", () => {
      throw conflict("busy");
    }),
  ]);
  const sockets = createHttpServer({ router, log: nullLogger });
  await new Promise<void>((resolve) => sockets.listen(0, "127.0.0.1", resolve));
  const { port } = sockets.address() as AddressInfo;
  try {
    const talk = async (query: string, words: string[]) => {
      const client = new WebSocket(`ws://127.0.0.1:${port}/ws${query}`);
      client.binaryType = "arraybuffer";
      const heard: unknown[] = [];
      const closed = new Promise<number>((resolve) => client.addEventListener("close", ({ code }) => resolve(code)));
      await new Promise((resolve) => client.addEventListener("open", resolve));
      for (const word of words) {
        const answer = new Promise((resolve) => client.addEventListener("message", resolve, { once: true }));
        client.send(word);
        const { data } = (await answer) as MessageEvent;
        heard.push(data instanceof ArrayBuffer ? Buffer.from(data) : data);
      }
      return { client, heard, closed };
    };
    const bytes = await talk("", ["one", "two"]);
    assert.deepEqual(bytes.heard, [Buffer.from("ONE"), Buffer.from("TWO")]);
    bytes.client.close();
    assert.equal(await ended.promise, "one,two", "closing is the end of the input");
    const text = await talk("?text=1", ["x", "leave"]);
    assert.deepEqual(text.heard, ["X", "LEAVE"]);
    assert.equal(await text.closed, 1000);

    const plain = await fetch(`http://127.0.0.1:${port}/ws`);
    assert.equal(plain.status, 400);
    assert.match(await plain.text(), /requires a WebSocket upgrade/);
    const raw = (lines: string[]) =>
      new Promise<string>((resolve) => {
        const socket = connect(port, "127.0.0.1", () => socket.write([...lines, "", ""].join("\r\n")));
        let said = "";
        socket.on("data", (chunk) => {
          said += chunk.toString();
        });
        socket.on("close", () => resolve(said));
      });
    const upgradeHeaders = ["Host: d", "Connection: Upgrade", "Upgrade: websocket"];
    assert.match(await raw(["GET /ws HTTP/1.1", ...upgradeHeaders]), /^HTTP\/1\.1 400 /);
    assert.equal(left, 2, "sessions without a client are released");
    const busy = await raw(["GET /busy HTTP/1.1", ...upgradeHeaders]);
    assert.match(busy, /^HTTP\/1\.1 409 [\s\S]*"busy"/);
  } finally {
    sockets.close();
    sockets.closeAllConnections();
  }
});

test("cross-origin requests are refused on every route", async (t) => {
  const browsed = createHttpServer({ router, log: nullLogger });
  await new Promise<void>((resolve) => browsed.listen(0, "127.0.0.1", resolve));
  t.after(() => browsed.close());
  const { port } = browsed.address() as AddressInfo;
  const statusWith = async (...headers: string[]) => {
    const lines = ["GET /_ping HTTP/1.1", "Host: engine:2376", "Connection: close", ...headers, "", ""];
    return Number(/^HTTP\/1\.1 (\d+)/.exec(await raw(lines.join("\r\n"), false, port))?.[1]);
  };
  assert.equal(await statusWith(), 200);
  assert.equal(
    await statusWith("Origin: https://engine:2376"),
    200,
    "WebSocket clients send the host that they connect to",
  );
  assert.equal(await statusWith("Sec-Fetch-Site: none"), 200);
  assert.match(await raw("GET /_ping HTTP/1.1\r\nHost: x\r\nOrigin: http://d\r\nConnection: close\r\n\r\n"), / 200 /);
  for (const foreign of ["https://other.example", "null", "http://engine", "http://engine:2376.other.example", ""]) {
    assert.equal(await statusWith(`Origin: ${foreign}`), 403, foreign);
  }
  assert.equal(await statusWith("Sec-Fetch-Site: cross-site"), 403);
  assert.equal(await statusWith("Sec-Fetch-Site: same-site"), 403);
  const [panel, forwarded] = ["Origin: https://portainer.example:9443", "X-Forwarded-For: 192.0.2.1"];
  assert.equal(await statusWith(panel, "Sec-Fetch-Site: same-origin"), 200, "a panel forwards its own page's request");
  assert.equal(await statusWith(panel, forwarded), 200, "over plain HTTP browsers send no Sec-Fetch-Site");
  assert.equal(await statusWith(panel, forwarded, "Sec-Fetch-Site: cross-site"), 403);
  const upgrade = ["Connection: Upgrade", "Upgrade: tcp", "Content-Length: 0", "Origin: https://other.example"];
  const refused = await raw(["POST /shout HTTP/1.1", "Host: d", ...upgrade, "", ""].join("\r\n"), false, port);
  assert.match(refused, /^HTTP\/1\.1 403 [\s\S]*cross-origin request from https:\/\/other\.example is not allowed/);
});

test("an HTTP/2 connection is closed when the client closes its side", async () => {
  const socket = connect({ path: socketPath, allowHalfOpen: true });
  socket.write("POST /grpc HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nContent-Length: 0\r\n\r\n");
  assert.match(String(await once(socket, "data")), /^HTTP\/1.1 101/);
  socket.end().resume();
  await eventually("the server closes", () => socket.closed);
});

test("a client that sends a refused body to its end gets the response", async () => {
  const size = 40 << 20;
  const client = connect(socketPath);
  client.write(`POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: ${size}\r\n\r\n`);
  let isSent = false;
  client.write(Buffer.alloc(size, " "), (error) => (isSent = !error));
  await eventually("the body is sent", () => isSent).catch((error) => assert.fail(client.destroy() && error));
  assert.match(await textOf(client), /^HTTP\/1.1 400 .*request body too large/s);
});

test("JSON that is too deep or has too many values is refused before it is parsed", async () => {
  const nested = (depth: number) => `{"Name":"${"[".repeat(200)}","X":${"[".repeat(depth)}${"]".repeat(depth)}}`;
  assert.equal((await call("POST", "/echo", nested(99))).status, 200);
  assert.match((await call("POST", "/echo", nested(100))).body, /nested more than 100 levels/);
  assert.match((await call("POST", "/echo", `{"X":[${"{},".repeat(1e6)}{}]}`)).body, /more than 1000000 values/);
});
