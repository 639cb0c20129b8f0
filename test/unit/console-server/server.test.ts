/** Tests the console server's access control and streaming against a fake engine. */
import assert from "node:assert/strict";
import { type EventEmitter, once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request, type Server } from "node:http";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable, type Writable } from "node:stream";
import { after, before, test } from "node:test";
import { consoleRoute, pageJson } from "../../../src/console-server/routes.ts";
import { SessionTokens } from "../../../src/console-server/session-tokens.ts";
import { type Console, startConsole } from "../../../src/console-server/single-user.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";
import { eventually, HANG_TIMEOUT_MS, hold, stalledAt } from "../../support/wait.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-console-"));
const files = join(dir, "files");
const socket = join(dir, "engine.sock");
const spec = { Name: "web", TaskTemplate: { ContainerSpec: { Env: ["TOKEN=secret=1", "PLAIN"] } } };
/** The requests that reached the engine. */
const received: string[] = [];
let engine: Server;
let readOnly: Console;
let changing: Console;

const FLOOD = 400;
const longLine = `${JSON.stringify({ line: "x".repeat(100_000) })}\n`;
/** The number of lines of the last flood that the console read from the engine. */
let flooded = 0;

function flood(to: Writable): void {
  async function* all() {
    for (flooded = 0; flooded < FLOOD; flooded++) yield await hold("the pace of the output", 1).then(() => longLine);
  }
  Readable.from(all()).pipe(to);
}

before(async () => {
  mkdirSync(files);
  for (const name of ["index.html", "page.js", "page.css", "icon.svg", "terminal.html", "terminal.js", "terminal.css"])
    writeFileSync(join(files, name), name);
  writeFileSync(join(files, "page.js.br"), "packed");
  engine = createServer((incoming, response) => {
    received.push(`${incoming.method} ${incoming.url}`);
    if (incoming.url?.startsWith("/skein/v1/watch")) {
      response.write('{"topic":"summary","at":1,"all":[]}\n');
      // The topics `nodes` and `networks` get frequent updates.
      if (!/topic=(nodes|networks)/.test(incoming.url)) return;
      let at = 1;
      const timer = setInterval(() => response.write(`{"at":${++at},"set":[]}\n`), 10);
      response.on("close", () => clearInterval(timer));
      return;
    }
    if (incoming.url?.startsWith("/skein/v1/logs")) flood(response);
    else response.end(JSON.stringify({ ID: "s", Spec: spec }));
  });
  engine.on("upgrade", (_incoming, connection) => {
    connection.write("HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
    flood(connection.resume());
  });
  await new Promise<void>((resolve) => engine.listen(socket, resolve));
  const options = { target: { kind: "unix", path: socket }, files, port: 0 } as const;
  readOnly = await startConsole({ ...options, change: false });
  changing = await startConsole({ ...options, change: true });
});

after(async () => {
  await readOnly[Symbol.asyncDispose]();
  await changing[Symbol.asyncDispose]();
  engine.closeAllConnections();
  engine.close();
  rmSync(dir, { recursive: true });
});

interface Sent {
  readonly method?: string;
  readonly headers?: Record<string, string | undefined>;
  readonly body?: unknown;
}

/** Sends a request like a browser, with the given overrides. */
function fetchFrom(to: Console, path: string, { method = "GET", headers = {}, body }: Sent = {}) {
  const all = {
    host: `127.0.0.1:${to.port}`,
    ...(body !== undefined && { "content-type": "application/json" }),
    ...headers,
  };
  const given = Object.fromEntries(Object.entries(all).filter((pair) => pair[1] !== undefined));
  return new Promise<{ status: number; headers: Record<string, unknown>; body: string }>((resolve, reject) => {
    const sent = request(
      { host: "127.0.0.1", port: to.port, path, method, headers: given, setHost: false },
      (response) => {
        let text = "";
        response.on("data", (part) => {
          text += part;
        });
        response.on("end", () => resolve({ status: response.statusCode ?? 0, headers: response.headers, body: text }));
      },
    );
    sent.on("error", reject);
    sent.end(body === undefined ? undefined : JSON.stringify(body));
  });
}

const keyOf = (link: string) => new URL(link).hash.slice(1);

async function sessionOf(console: Console): Promise<string> {
  const { body } = await fetchFrom(console, "/session", { method: "POST", body: { key: keyOf(console.link()) } });
  return JSON.parse(body).session;
}

/** Returns the start of the response to a WebSocket handshake. */
function handshake(to: Console, path: string, ...headers: string[]): Promise<string> {
  return new Promise((resolve, reject) => {
    const upgrade = ["Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13"];
    const key = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";
    const raw = connect(to.port, "127.0.0.1", () =>
      raw.write([`GET ${path} HTTP/1.1`, ...upgrade, key, ...headers, "", ""].join("\r\n")),
    );
    raw.once("data", (data) => {
      resolve(String(data));
      raw.destroy();
    });
    raw.once("error", reject);
  });
}

/** Waits for the next such WebSocket event, with a timeout. */
const nextEvent = async (client: EventEmitter, event: "open" | "close" | "message") =>
  (await once(client, event, { signal: AbortSignal.timeout(HANG_TIMEOUT_MS) }))[0];

test("the Host header must match exactly", async () => {
  assert.equal((await fetchFrom(readOnly, "/")).status, 200);
  const port = readOnly.port;
  for (const host of [
    undefined,
    "127.0.0.1",
    `localhost:${port}`,
    `127.0.0.1:${port}.other.example`,
    `other.example:${port}`,
  ]) {
    const { status, body } = await fetchFrom(readOnly, "/", { headers: { host } });
    // Node itself rejects a request without a Host header.
    assert.equal(status, host === undefined ? 400 : 403, host);
    if (host !== undefined) assert.match(body, /only available at http:\/\/127\.0\.0\.1:\d+\//);
  }
});

test("cross-origin requests and WebSockets without an origin are rejected", async () => {
  const own = `http://127.0.0.1:${readOnly.port}`;
  assert.equal((await fetchFrom(readOnly, "/", { headers: { origin: own } })).status, 200);
  for (const origin of ["https://other.example", "null", "http://127.0.0.1", `https://127.0.0.1:${readOnly.port}`]) {
    assert.equal((await fetchFrom(readOnly, "/", { headers: { origin } })).status, 403, origin);
    assert.match(
      await handshake(readOnly, "/live", `Host: 127.0.0.1:${readOnly.port}`, `Origin: ${origin}`),
      /^HTTP\/1.1 403/,
    );
  }
  assert.match(await handshake(readOnly, "/live", `Host: 127.0.0.1:${readOnly.port}`), /^HTTP\/1.1 403/);
  assert.match(
    await handshake(readOnly, "/live", "Host: other.example", "Origin: http://other.example"),
    /^HTTP\/1.1 403/,
  );
  assert.match(
    await handshake(readOnly, "/live", `Host: 127.0.0.1:${readOnly.port}`, `Origin: ${own}`),
    /^HTTP\/1.1 101/,
  );
  const fetched = { "sec-fetch-site": "cross-site", "sec-fetch-mode": "no-cors", "sec-fetch-dest": "image" };
  assert.equal((await fetchFrom(readOnly, "/icon.svg", { headers: fetched })).status, 403);
  const framed = { "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate", "sec-fetch-dest": "iframe" };
  assert.equal((await fetchFrom(readOnly, "/", { headers: framed })).status, 403);
  const clicked = { ...framed, "sec-fetch-dest": "document" };
  assert.equal(
    (await fetchFrom(readOnly, "/", { headers: clicked })).status,
    200,
    "a click on the link in a chat opens the page",
  );
});

test("a link's key opens one session, once, within five minutes, and is accepted only in a request body", async () => {
  const key = keyOf(readOnly.link());
  assert.equal(Buffer.from(key, "base64url").length, 32);
  assert.equal((await fetchFrom(readOnly, `/session?key=${key}`, { method: "POST", body: {} })).status, 401);
  const plain = await fetchFrom(readOnly, "/session", {
    method: "POST",
    body: { key },
    headers: { "content-type": "text/plain" },
  });
  assert.equal(plain.status, 400, "a form of another page can send that");
  assert.equal((await fetchFrom(readOnly, "/session", { method: "POST", body: { key } })).status, 200);
  const again = await fetchFrom(readOnly, "/session", { method: "POST", body: { key } });
  assert.equal(again.status, 401);
  assert.match(again.body, /has already been used/);
  const wide = await fetchFrom(readOnly, "/session", { method: "POST", body: { key: "é".repeat(43) } });
  assert.equal(wide.status, 401, "as long as a key in characters, and not in bytes");

  const lost = { key: keyOf(readOnly.link()), by: "a secret of the page" };
  const { body: first } = await fetchFrom(readOnly, "/session", { method: "POST", body: lost });
  const { body: repeated } = await fetchFrom(readOnly, "/session", { method: "POST", body: lost });
  assert.equal(repeated, first, "the page whose response was lost gets it again");
  for (const by of [undefined, "", "another", null, { length: 20 }]) {
    const { status } = await fetchFrom(readOnly, "/session", { method: "POST", body: { ...lost, by } });
    assert.equal(status, 401, String(by));
  }

  const clock = new VirtualClock();
  const keys = new SessionTokens(clock);
  const [early, late] = [keys.link(), keys.link()];
  clock.advance(5 * 60_000);
  assert.ok(keys.isSession(keys.open(early, "by") ?? ""));
  clock.advance(1);
  assert.equal(keys.open(early, "by"), undefined);
  assert.equal(keys.open(late), undefined);
  assert.equal(keys.open(""), undefined);
  assert.ok(!keys.isSession("") && !keys.isSession(early));
});

test("responses set no cookies and forbid framing, markup injection and external resources", async () => {
  for (const path of ["/", "/services", "/services/web", "/page.js", "/nix", "/api/about"]) {
    const { headers } = await fetchFrom(readOnly, path);
    assert.equal(headers["set-cookie"], undefined, path);
    const policy = String(headers["content-security-policy"]);
    for (const rule of [
      "default-src 'none'",
      "script-src 'self'",
      "style-src 'self'",
      "connect-src 'self'",
      "frame-ancestors 'none'",
      "form-action 'none'",
      "base-uri 'none'",
      "require-trusted-types-for 'script'",
    ]) {
      assert.ok(policy.split("; ").includes(rule), `${path}: ${rule}`);
    }
    assert.ok(!policy.includes("unsafe"), path);
    assert.equal(headers["x-content-type-options"], "nosniff");
    assert.equal(headers["referrer-policy"], "no-referrer");
  }
});

test("an unknown path returns the page to a navigation and a JSON error to a script", async () => {
  const visit = { accept: "text/html,application/xhtml+xml,*/*;q=0.8" };
  for (const path of ["/networks/frontend/old", "/api/nothing"]) {
    const { status, headers, body } = await fetchFrom(readOnly, path, { headers: visit });
    assert.deepEqual([status, headers["content-type"], body], [404, "text/html; charset=utf-8", "index.html"], path);
    const received = await fetchFrom(readOnly, path, { headers: { accept: "*/*" } });
    assert.deepEqual(
      [received.status, JSON.parse(received.body)],
      [404, { message: "the console has no such page" }],
      path,
    );
  }
  assert.equal((await fetchFrom(readOnly, "/nothing", { headers: { ...visit, host: "other.example" } })).status, 403);
});

test("the terminal's document may style itself, be framed by the page, and reach nothing", async () => {
  const { headers } = await fetchFrom(readOnly, "/terminal");
  const policy = String(headers["content-security-policy"]).split("; ");
  for (const rule of ["default-src 'none'", "script-src 'self'", "frame-ancestors 'self'", "form-action 'none'"]) {
    assert.ok(policy.includes(rule), rule);
  }
  assert.ok(!policy.some((rule) => rule.startsWith("connect-src")), "it can make no requests");
});

test("every route has a role: without a session only the page's own files, without --change no change", async () => {
  const session = await sessionOf(readOnly);
  const authorization = `Bearer ${session}`;
  // @ts-expect-error: a route that says nothing of its role does not compile.
  void (() => consoleRoute("GET", "/api/secrets", () => pageJson({})));
  for (const { role, method, pattern } of readOnly.routes) {
    const path = pattern.replace(/:\w+/g, "x");
    const body = method === "POST" ? {} : undefined;
    if (role === "anyone") {
      assert.ok(!pattern.startsWith("/api/"), pattern);
      continue;
    }
    received.length = 0;
    assert.equal((await fetchFrom(readOnly, path, { method, body })).status, 401, pattern);
    assert.equal(
      (await fetchFrom(readOnly, path, { method, body, headers: { authorization: "Bearer x" } })).status,
      401,
    );
    if (role === "operate" || role === "admin") {
      const { status, body: words } = await fetchFrom(readOnly, path, { method, body, headers: { authorization } });
      assert.equal(status, 403, pattern);
      assert.match(words, /read-only; start it with skein console --change/);
    }
    assert.deepEqual(received, [], `${pattern}: nothing reached the engine`);
  }
});

test("only the declared routes reach the engine", async () => {
  const headers = { authorization: `Bearer ${await sessionOf(changing)}` };
  received.length = 0;
  for (const path of [
    "/services",
    "/containers/json",
    "/secrets",
    "/v1.47/info",
    "/api/../containers/json",
    "/api/services/%2e%2e",
    "/api/services/a%2F..%2F..%2Fcontainers",
  ]) {
    await fetchFrom(changing, path, { headers });
  }
  assert.deepEqual(
    received,
    ["GET /services/a%2F..%2F..%2Fcontainers"],
    "a parameter is escaped and cannot traverse paths",
  );
});

test("a read-only user sees the names of environment variables but not their values", async () => {
  const read = async (console: Console) => {
    const authorization = `Bearer ${await sessionOf(console)}`;
    return (await fetchFrom(console, "/api/services/s", { headers: { authorization } })).body;
  };
  assert.ok(!(await read(readOnly)).includes("secret"));
  assert.ok((await read(readOnly)).includes("TOKEN=…"));
  assert.ok((await read(changing)).includes("TOKEN=secret=1"));
});

test("a WebSocket must authenticate in its first message, and then receives its topics", async () => {
  const origin = `http://127.0.0.1:${readOnly.port}`;
  const talk = async (first: string) => {
    const { WebSocket } = await import("ws");
    const client = new WebSocket(`ws://127.0.0.1:${readOnly.port}/live`, { origin });
    await nextEvent(client, "open");
    client.send(first);
    return client;
  };
  const stranger = await talk(JSON.stringify({ session: "x" }));
  assert.equal(await nextEvent(stranger, "close"), 4401);
  const known = await talk(JSON.stringify({ session: await sessionOf(readOnly) }));
  known.send(JSON.stringify({ topics: ["summary"] }));
  const line = await nextEvent(known, "message");
  assert.deepEqual(JSON.parse(String(line)), { topic: "summary", at: 1, all: [] });
  received.length = 0;
  known.send(JSON.stringify({ channel: "t", open: "terminal", container: "c" }));
  const refused = await nextEvent(known, "message");
  assert.match(String(refused), /read-only; start it with skein console --change/);
  assert.deepEqual(received, [], "no terminal without --change");
  known.send("{");
  assert.equal(await nextEvent(known, "close"), 4400);
  const curious = await talk(JSON.stringify({ session: await sessionOf(readOnly), about: true }));
  const about = JSON.parse(String(await nextEvent(curious, "message"))).about;
  assert.deepEqual([about.role, about.nodeAddress], ["logs", ""]);
  curious.close();
});

test("updates of several topics are batched", async () => {
  const { WebSocket } = await import("ws");
  const client = new WebSocket(`ws://127.0.0.1:${readOnly.port}/live`, { origin: `http://127.0.0.1:${readOnly.port}` });
  await nextEvent(client, "open");
  client.send(JSON.stringify({ session: await sessionOf(readOnly) }));
  client.send(JSON.stringify({ topics: ["nodes", "networks"] }));
  const gathered: { topic?: string; at?: number; lines?: { topic: string; at: number }[] }[] = [];
  client.on("message", (data) => gathered.push(JSON.parse(String(data))));
  await eventually(
    "50 updates of each topic",
    () => gathered.flatMap((message) => message.lines ?? [message]).filter(({ at }) => at === 50).length === 2,
  );
  client.close();
  const lines = gathered.flatMap((message) => message.lines ?? [message]);
  assert.ok(gathered.some((message) => new Set(message.lines?.map(({ topic }) => topic)).size === 2));
  for (const topic of ["nodes", "networks"]) {
    const seen = lines.filter((line) => line.topic === topic).map(({ at }) => at ?? 0);
    assert.ok(seen.length >= 50, "nothing is left out");
    assert.deepEqual(
      seen,
      Array.from(seen, (_, n) => n + 1),
    );
  }
});

test("terminals and logs apply backpressure without loss, and a new tab is not blocked by a stalled one", async () => {
  const { WebSocket } = await import("ws");
  const open = async (what: object) => {
    const client = new WebSocket(`ws://127.0.0.1:${changing.port}/live`, {
      origin: `http://127.0.0.1:${changing.port}`,
      perMessageDeflate: false,
    });
    await nextEvent(client, "open");
    const got = { bytes: 0, lines: 0 };
    const ended = new Promise<typeof got>((resolve) => {
      client.on("message", (data) => {
        const { output = "", lines = [], end } = JSON.parse(String(data));
        got.bytes += Buffer.from(output, "base64").length;
        got.lines += lines.length;
        if (end !== undefined) resolve(got);
      });
    });
    client.send(JSON.stringify({ session: await sessionOf(changing) }));
    client.send(JSON.stringify({ channel: "c", ...what }));
    return { client, ended: ended.finally(() => client.close()) };
  };
  const stalled = async (what: object) => {
    flooded = 0;
    const tab = await open(what);
    tab.client.pause();
    await eventually("the output begins", () => flooded > 0);
    assert.ok((await stalledAt(() => flooded, 300)) < FLOOD, "the console read everything without backpressure");
    return tab;
  };
  const terminal = { open: "terminal", container: "c" };
  const shell = await stalled(terminal);
  shell.client.resume();
  assert.equal((await shell.ended).bytes, FLOOD * longLine.length);
  const logs = await stalled({ open: "logs", service: ["s"] });
  logs.client.resume();
  assert.equal((await logs.ended).lines, FLOOD);
  const lost = await stalled(terminal);
  await (await open(terminal)).ended;
  assert.equal(flooded, FLOOD);
  lost.client.terminate();
});

test("it listens only on loopback, and reports a port that is in use", async () => {
  const taken = startConsole({ target: { kind: "unix", path: socket }, files, port: readOnly.port, change: false });
  await assert.rejects(taken, /port \d+ of 127\.0\.0\.1 is in use/);
  const missing = startConsole({ target: { kind: "unix", path: socket }, files: dir, port: 0, change: false });
  await assert.rejects(missing, /page is not built/);
});

test("static files are served compressed to browsers that accept Brotli", async () => {
  const bodyOf = async (accept: string, path: string) => {
    const { body, headers } = await fetchFrom(readOnly, path, { headers: { "accept-encoding": accept } });
    return [body, headers["content-encoding"]];
  };
  assert.deepEqual(await bodyOf("gzip, deflate, br", "/page.js"), ["packed", "br"]);
  assert.deepEqual(await bodyOf("gzip", "/page.js"), ["page.js", undefined]);
  assert.deepEqual(await bodyOf("br", "/page.css"), ["page.css", undefined], "a build without it");
});
