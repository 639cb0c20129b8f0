/** Letting a browser in: each rule that keeps others out, against the server itself with an engine of the test's own. */
import assert from "node:assert/strict";
import { type EventEmitter, once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, request, type Server } from "node:http";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable, type Writable } from "node:stream";
import { after, before, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { withoutValues } from "../../../src/console/engine.ts";
import { SessionTokens } from "../../../src/console/session-tokens.ts";
import { json, route } from "../../../src/console/routes.ts";
import { type Console, startConsole } from "../../../src/console/single-user.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

const dir = mkdtempSync(join(tmpdir(), "skein-console-"));
const files = join(dir, "files");
const socket = join(dir, "engine.sock");
const spec = { Name: "web", TaskTemplate: { ContainerSpec: { Env: ["TOKEN=secret=1", "PLAIN"] } } };
/** What reached the engine. */
const asked: string[] = [];
let engine: Server;
let looking: Console;
let changing: Console;

const FLOOD = 400;
const longLine = `${JSON.stringify({ line: "x".repeat(100_000) })}\n`;
/** Lines of the last flood that were taken from the engine. */
let flooded = 0;

function flood(to: Writable): void {
  async function* all() {
    for (flooded = 0; flooded < FLOOD; flooded++) yield await delay(1, longLine);
  }
  Readable.from(all()).pipe(to);
}

before(async () => {
  mkdirSync(files);
  for (const name of ["index.html", "page.js", "page.css", "icon.svg", "terminal.html", "terminal.js", "terminal.css"])
    writeFileSync(join(files, name), name);
  writeFileSync(join(files, "page.js.br"), "packed");
  engine = createServer((incoming, response) => {
    asked.push(`${incoming.method} ${incoming.url}`);
    if (incoming.url?.startsWith("/skein/v1/watch")) {
      response.write('{"look":"now","at":1,"all":[]}\n');
      // Somebody who looks at nodes and networks is told much of both.
      if (!/look=(nodes|networks)/.test(incoming.url)) return;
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
  looking = await startConsole({ ...options, change: false });
  changing = await startConsole({ ...options, change: true });
});

after(async () => {
  await looking[Symbol.asyncDispose]();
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

/** A request as a browser would send it, but for what the test says. */
function ask(to: Console, path: string, { method = "GET", headers = {}, body }: Sent = {}) {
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
  const { body } = await ask(console, "/session", { method: "POST", body: { key: keyOf(console.link()) } });
  return JSON.parse(body).session;
}

/** The beginning of what a WebSocket's handshake is answered with. */
function shake(to: Console, path: string, ...headers: string[]): Promise<string> {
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

/** The next of these events of a WebSocket, which comes soon or not at all. */
const heard = async (client: EventEmitter, event: "open" | "close" | "message") =>
  (await once(client, event, { signal: AbortSignal.timeout(5_000) }))[0];

test("the host must be ours, by exact comparison", async () => {
  assert.equal((await ask(looking, "/")).status, 200);
  const port = looking.port;
  for (const host of [
    undefined,
    "127.0.0.1",
    `localhost:${port}`,
    `127.0.0.1:${port}.other.example`,
    `other.example:${port}`,
  ]) {
    const { status, body } = await ask(looking, "/", { headers: { host } });
    // Node itself refuses a request without any.
    assert.equal(status, host === undefined ? 400 : 403, host);
    if (host !== undefined) assert.match(body, /only available at http:\/\/127\.0\.0\.1:\d+\//);
  }
});

test("a page from elsewhere is refused, whatever host it names, and a WebSocket without an origin", async () => {
  const own = `http://127.0.0.1:${looking.port}`;
  assert.equal((await ask(looking, "/", { headers: { origin: own } })).status, 200);
  for (const origin of ["https://other.example", "null", "http://127.0.0.1", `https://127.0.0.1:${looking.port}`]) {
    assert.equal((await ask(looking, "/", { headers: { origin } })).status, 403, origin);
    assert.match(
      await shake(looking, "/live", `Host: 127.0.0.1:${looking.port}`, `Origin: ${origin}`),
      /^HTTP\/1.1 403/,
    );
  }
  assert.match(await shake(looking, "/live", `Host: 127.0.0.1:${looking.port}`), /^HTTP\/1.1 403/);
  assert.match(await shake(looking, "/live", "Host: other.example", "Origin: http://other.example"), /^HTTP\/1.1 403/);
  assert.match(await shake(looking, "/live", `Host: 127.0.0.1:${looking.port}`, `Origin: ${own}`), /^HTTP\/1.1 101/);
  const fetched = { "sec-fetch-site": "cross-site", "sec-fetch-mode": "no-cors", "sec-fetch-dest": "image" };
  assert.equal((await ask(looking, "/icon.svg", { headers: fetched })).status, 403);
  const framed = { "sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate", "sec-fetch-dest": "iframe" };
  assert.equal((await ask(looking, "/", { headers: framed })).status, 403);
  const clicked = { ...framed, "sec-fetch-dest": "document" };
  assert.equal(
    (await ask(looking, "/", { headers: clicked })).status,
    200,
    "a click on the link in a chat opens the page",
  );
});

test("a link's key opens one session, once, within five minutes, and is taken from a body alone", async () => {
  const key = keyOf(looking.link());
  assert.equal(Buffer.from(key, "base64url").length, 32);
  assert.equal((await ask(looking, `/session?key=${key}`, { method: "POST", body: {} })).status, 401);
  const plain = await ask(looking, "/session", {
    method: "POST",
    body: { key },
    headers: { "content-type": "text/plain" },
  });
  assert.equal(plain.status, 400, "a form of another page can send that");
  assert.equal((await ask(looking, "/session", { method: "POST", body: { key } })).status, 200);
  const again = await ask(looking, "/session", { method: "POST", body: { key } });
  assert.equal(again.status, 401);
  assert.match(again.body, /has already been used/);
  const wide = await ask(looking, "/session", { method: "POST", body: { key: "é".repeat(43) } });
  assert.equal(wide.status, 401, "as long as a key in characters, and not in bytes");

  const lost = { key: keyOf(looking.link()), by: "a secret of the page" };
  const { body: first } = await ask(looking, "/session", { method: "POST", body: lost });
  const { body: repeated } = await ask(looking, "/session", { method: "POST", body: lost });
  assert.equal(repeated, first, "the page whose answer was lost gets it again");
  for (const by of [undefined, "", "another", null, { length: 20 }]) {
    const { status } = await ask(looking, "/session", { method: "POST", body: { ...lost, by } });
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

test("no cookies, nothing framed, no markup from text, nothing from elsewhere", async () => {
  for (const path of ["/", "/services", "/services/web", "/page.js", "/nix", "/api/about"]) {
    const { headers } = await ask(looking, path);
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

test("whoever goes to an address that there is not sees the console; its scripts are told so in words", async () => {
  const visit = { accept: "text/html,application/xhtml+xml,*/*;q=0.8" };
  for (const path of ["/networks/frontend", "/api/nothing"]) {
    const { status, headers, body } = await ask(looking, path, { headers: visit });
    assert.deepEqual([status, headers["content-type"], body], [404, "text/html; charset=utf-8", "index.html"], path);
    const asked = await ask(looking, path, { headers: { accept: "*/*" } });
    assert.deepEqual([asked.status, JSON.parse(asked.body)], [404, { message: "the console has no such page" }], path);
  }
  assert.equal((await ask(looking, "/nothing", { headers: { ...visit, host: "other.example" } })).status, 403);
});

test("the terminal's document may style itself, be framed by the page, and reach nothing", async () => {
  const { headers } = await ask(looking, "/terminal");
  const policy = String(headers["content-security-policy"]).split("; ");
  for (const rule of ["default-src 'none'", "script-src 'self'", "frame-ancestors 'self'", "form-action 'none'"]) {
    assert.ok(policy.includes(rule), rule);
  }
  assert.ok(!policy.some((rule) => rule.startsWith("connect-src")), "it asks for nothing");
});

test("every route has a role: without a session only the page's own files, without --change no change", async () => {
  const session = await sessionOf(looking);
  const authorization = `Bearer ${session}`;
  // @ts-expect-error: a route that says nothing of its role does not compile.
  void (() => route("GET", "/api/secrets", () => json({})));
  for (const { role, method, pattern } of looking.routes) {
    const path = pattern.replace(/:\w+/g, "x");
    const body = method === "POST" ? {} : undefined;
    if (role === "anyone") {
      assert.ok(!pattern.startsWith("/api/"), pattern);
      continue;
    }
    asked.length = 0;
    assert.equal((await ask(looking, path, { method, body })).status, 401, pattern);
    assert.equal((await ask(looking, path, { method, body, headers: { authorization: "Bearer x" } })).status, 401);
    if (role === "operate" || role === "own") {
      const { status, body: words } = await ask(looking, path, { method, body, headers: { authorization } });
      assert.equal(status, 403, pattern);
      assert.match(words, /read-only; start it with skein console --change/);
    }
    assert.deepEqual(asked, [], `${pattern}: nothing reached the engine`);
  }
});

test("there is no way past the list to the engine", async () => {
  const headers = { authorization: `Bearer ${await sessionOf(changing)}` };
  asked.length = 0;
  for (const path of [
    "/services",
    "/containers/json",
    "/secrets",
    "/v1.47/info",
    "/api/../containers/json",
    "/api/services/%2e%2e",
    "/api/services/a%2F..%2F..%2Fcontainers",
  ]) {
    await ask(changing, path, { headers });
  }
  assert.deepEqual(asked, ["GET /services/a%2F..%2F..%2Fcontainers"], "what is named is an object, and no path");
});

test("who only looks sees names of variables, and no values", async () => {
  const read = async (console: Console) => {
    const authorization = `Bearer ${await sessionOf(console)}`;
    return (await ask(console, "/api/services/s", { headers: { authorization } })).body;
  };
  assert.ok(!(await read(looking)).includes("secret"));
  assert.ok((await read(looking)).includes("TOKEN=…"));
  assert.ok((await read(changing)).includes("TOKEN=secret=1"));
  assert.deepEqual(withoutValues({ a: [{ Env: ["A=1\n2", "B"] }], n: 1 }), { a: [{ Env: ["A=…", "B"] }], n: 1 });
});

test("a tab says who it is in its first message, or is closed; then it is told what it shows", async () => {
  const origin = `http://127.0.0.1:${looking.port}`;
  const talk = async (first: string) => {
    const { WebSocket } = await import("ws");
    const client = new WebSocket(`ws://127.0.0.1:${looking.port}/live`, { origin });
    await heard(client, "open");
    client.send(first);
    return client;
  };
  const stranger = await talk(JSON.stringify({ session: "x" }));
  assert.equal(await heard(stranger, "close"), 4401);
  const known = await talk(JSON.stringify({ session: await sessionOf(looking) }));
  known.send(JSON.stringify({ looks: ["now"] }));
  const line = await heard(known, "message");
  assert.deepEqual(JSON.parse(String(line)), { look: "now", at: 1, all: [] });
  asked.length = 0;
  known.send(JSON.stringify({ channel: "t", open: "terminal", container: "c" }));
  const refused = await heard(known, "message");
  assert.match(String(refused), /read-only; start it with skein console --change/);
  assert.deepEqual(asked, [], "no terminal without --change");
  known.send("{");
  assert.equal(await heard(known, "close"), 4400);
  const curious = await talk(JSON.stringify({ session: await sessionOf(looking), about: true }));
  const about = JSON.parse(String(await heard(curious, "message"))).about;
  assert.deepEqual([about.role, about.nodeAddress], ["logs", ""]);
  curious.close();
});

test("what happens in several tables comes together, a few times a second; to earlier pages one by one", async () => {
  const { WebSocket } = await import("ws");
  const during = async (first: object) => {
    const client = new WebSocket(`ws://127.0.0.1:${looking.port}/live`, { origin: `http://127.0.0.1:${looking.port}` });
    await heard(client, "open");
    client.send(JSON.stringify({ session: await sessionOf(looking), ...first }));
    client.send(JSON.stringify({ looks: ["nodes", "networks"] }));
    const messages: { look?: string; at?: number; lines?: { look: string; at: number }[] }[] = [];
    client.on("message", (data) => messages.push(JSON.parse(String(data))));
    await new Promise((resolve) => setTimeout(resolve, 700));
    client.close();
    return messages;
  };
  const gathered = await during({ many: true });
  const lines = gathered.flatMap((message) => message.lines ?? [message]);
  assert.ok(gathered.length <= 20, `${gathered.length} messages`);
  for (const look of ["nodes", "networks"]) {
    const seen = lines.filter((line) => line.look === look).map(({ at }) => at ?? 0);
    assert.ok(seen.length > gathered.length, "nothing is left out");
    assert.deepEqual(
      seen,
      Array.from(seen, (_, n) => n + 1),
    );
  }
  assert.ok((await during({})).every(({ look }) => look !== undefined));
});

test("a shell and logs wait for a tab that does not read, and it gets all; a tab that comes anew is not held up", async () => {
  const { WebSocket } = await import("ws");
  const open = async (what: object) => {
    const client = new WebSocket(`ws://127.0.0.1:${changing.port}/live`, {
      origin: `http://127.0.0.1:${changing.port}`,
      perMessageDeflate: false,
    });
    await heard(client, "open");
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
    for (let before = 0; flooded === 0 || flooded > before; await delay(300)) before = flooded;
    assert.ok(flooded < FLOOD, "all was taken");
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

test("it listens on loopback alone, and says when its port is taken", async () => {
  const taken = startConsole({ target: { kind: "unix", path: socket }, files, port: looking.port, change: false });
  await assert.rejects(taken, /port \d+ of 127\.0\.0\.1 is in use/);
  const missing = startConsole({ target: { kind: "unix", path: socket }, files: dir, port: 0, change: false });
  await assert.rejects(missing, /page is not built/);
});

test("the page's code comes packed to whoever takes it so", async () => {
  const bodyOf = async (accept: string, path: string) => {
    const { body, headers } = await ask(looking, path, { headers: { "accept-encoding": accept } });
    return [body, headers["content-encoding"]];
  };
  assert.deepEqual(await bodyOf("gzip, deflate, br", "/page.js"), ["packed", "br"]);
  assert.deepEqual(await bodyOf("gzip", "/page.js"), ["page.js", undefined]);
  assert.deepEqual(await bodyOf("br", "/page.css"), ["page.css", undefined], "a build without it");
});
