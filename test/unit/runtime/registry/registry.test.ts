/** Transient registry failures are retried with backoff, and refusals are not. */
import assert from "node:assert/strict";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { Readable } from "node:stream";
import { test } from "node:test";
import { parseReference } from "../../../../src/base/image-reference.ts";
import { RegistryClient } from "../../../../src/runtime/registry/client.ts";
import { hasBlob, mountBlob, putBlob } from "../../../../src/runtime/registry/upload.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { eventually } from "../../../support/wait.ts";

type Handler = (request: IncomingMessage, response: ServerResponse) => void;

/** A loopback server with scripted responses, which records its requests. */
async function registry(handler: Handler, port = 0) {
  const asked: string[] = [];
  const server: Server = createServer((request, response) => {
    asked.push(`${request.method} ${request.url}`);
    request.resume().on("end", () => handler(request, response));
  });
  await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve));
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return {
    host,
    asked,
    client: (options: object = {}) => new RegistryClient(parseReference(`${host}/a:1`), { patient: true, ...options }),
    async [Symbol.asyncDispose]() {
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

const manifest = '{"schemaVersion":2}';

test("a transient 5xx response is retried; a refusal is not", async () => {
  const codes = [502, 503, 200];
  await using there = await registry((request, response) => {
    if (request.url === "/v2/") response.end("{}");
    else if (request.url?.endsWith("/none")) response.writeHead(404).end();
    else response.writeHead(codes.shift() ?? 500).end(manifest);
  });
  const client = there.client();
  await client.connect();
  assert.equal((await client.manifest("1")).bytes.toString(), manifest);
  assert.equal(there.asked.filter((line) => line.endsWith("/manifests/1")).length, 3);
  await assert.rejects(client.manifest("none"), { code: "notFound" });
  assert.equal(there.asked.filter((line) => line.endsWith("/none")).length, 1);
  const hasty = there.client({ patient: false });
  await hasty.connect();
  await assert.rejects(hasty.manifest("1"), /error pulling .*: status 500/);
});

test("a download survives any number of interruptions while it makes progress, but not without", async () => {
  const content = "0123456789abcdefghij";
  let step = 1;
  await using there = await registry((request, response) => {
    if (request.url === "/v2/") return void response.end();
    const from = Number(/\d+/.exec(request.headers.range ?? "")?.[0] ?? 0);
    response.writeHead(from ? 206 : 200, { "content-length": content.length - from }).flushHeaders();
    if (from + step === content.length) response.end(content.slice(from));
    else response.write(content.slice(from, from + step), () => response.socket?.end());
  });
  const client = there.client({ attempts: 2 });
  await client.connect();
  const download = async () => Buffer.concat(await Array.fromAsync(client.blob("sha256:a", content.length)));
  assert.equal(String(await download()), content);
  step = 0;
  there.asked.length = 0;
  await assert.rejects(download(), /aborted|EOF/);
  assert.equal(there.asked.length, 3);
});

test("a manifest that is cut off is fetched again, and a missing blob is called a blob", async () => {
  await using there = await registry((request, response) => {
    if (request.url?.includes("/blobs/")) response.writeHead(404).end();
    else if (there.asked.length !== 2) response.end(manifest);
    else response.writeHead(200, { "content-length": manifest.length }).write("{", () => response.socket?.end());
  });
  const client = there.client();
  await client.connect();
  assert.equal((await client.manifest("1")).bytes.toString(), manifest);
  await assert.rejects(Array.fromAsync(client.blob("sha256:a", 1)), /blob for \S+@sha256:a not found/);
});

test("an unreachable registry is retried until the caller cancels", async (t) => {
  const first = await registry((_, response) => void response.end("{}"));
  await first[Symbol.asyncDispose]();
  const clock = new VirtualClock();
  const pauses = t.mock.method(clock, "after").mock;
  const connected = first.client({ clock }).connect();
  await eventually("an attempt has failed", () => pauses.callCount() > 0);
  await using back = await registry((_, response) => void response.end("{}"), Number(first.host.split(":")[1]));
  await clock.advanceAsync(60_000);
  await connected;
  assert.deepEqual(back.asked, ["GET /v2/"]);
  const gone = new AbortController();
  await back[Symbol.asyncDispose]();
  pauses.resetCalls();
  const waiting = first.client({ clock, signal: gone.signal }).connect();
  await eventually("an attempt has failed", () => pauses.callCount() > 0);
  gone.abort(new Error("the client went away"));
  await assert.rejects(waiting, /the client went away|aborted/);
});

test("a broken token server is named, and not reported as denied access", async () => {
  let token: Handler = () => {};
  await using there = await registry((request, response) => {
    if (request.url?.startsWith("/token")) token(request, response);
    else if (request.url === "/v2/") response.end("{}");
    else {
      const challenge = `Bearer realm="http://${there.host}/token",service="x"`;
      response.writeHead(401, { "www-authenticate": challenge }).end();
    }
  });
  const pulled = async (handler: Handler) => {
    token = handler;
    const client = there.client({ patient: false });
    await client.connect();
    return client.manifest("1");
  };
  const broken = /token server http:\/\/127\.0\.0\.1:\d+ does not work: /;
  await assert.rejects(
    pulled((_, response) => void response.writeHead(500).end()),
    broken,
  );
  await assert.rejects(
    pulled((_, response) => void response.end("<html>")),
    broken,
  );
  await assert.rejects(
    pulled((request) => void request.socket.destroy()),
    broken,
  );
  await assert.rejects(
    pulled((_, response) => void response.writeHead(401).end()),
    /pull access denied for /,
  );
  const reason = JSON.stringify({ errors: [{ code: "DENIED", message: "the account is locked" }] });
  token = (_, response) => void response.writeHead(403).end(reason);
  const pusher = there.client({ patient: false, actions: "pull,push" });
  await pusher.connect();
  await assert.rejects(pusher.manifest("1"), /push access denied for .*: denied: the account is locked/);
});

test("a blob is mounted with a token for both repositories; a refusal leaves no upload open", async () => {
  await using there = await registry((request, response) => {
    const { pathname, searchParams } = new URL(request.url ?? "", "http://registry");
    const scopes = searchParams.getAll("scope").join("+");
    const { authorization } = request.headers;
    const challenge = `Bearer realm="http://${there.host}/token",scope="repository:a:pull,push"`;
    if (pathname === "/token") response.writeHead(/secret/.test(scopes) ? 403 : 200).end(`{"token":"${scopes}"}`);
    else if (!authorization) response.writeHead(401, { "www-authenticate": challenge }).end();
    else if (authorization === "Bearer repository:a:pull,push+repository:base:pull") response.writeHead(201).end();
    else response.writeHead(202, { location: "/v2/a/blobs/uploads/7" }).end();
  });
  const client = there.client();
  await client.connect();
  assert.equal(await mountBlob(client, "sha256:1", "base"), true);
  assert.equal(there.asked.at(-1), "POST /v2/a/blobs/uploads/?mount=sha256%3A1&from=base");
  assert.equal(await mountBlob(client, "sha256:1", "secret"), false);
  assert.equal(await mountBlob(client, "sha256:1", "empty"), false);
  assert.equal(there.asked.at(-1), "DELETE /v2/a/blobs/uploads/7");
});

test("tags are read from all pages, and null means none", async () => {
  await using there = await registry((request, response) => {
    const url = new URL(request.url ?? "", "http://x");
    if (url.pathname === "/v2/") response.end("{}");
    else if (url.searchParams.get("last") === "b") response.end('{"name":"a","tags":["c"]}');
    else response.writeHead(200, { link: '</v2/a/tags/list?last=b&n=2>; rel="next"' }).end('{"tags":["a","b"]}');
  });
  const client = there.client();
  await client.connect();
  assert.deepEqual(await client.tags(), ["a", "b", "c"]);
  await using empty = await registry((_, response) => void response.end('{"tags":null}'));
  const another = empty.client();
  await another.connect();
  assert.deepEqual(await another.tags(), []);
});

test("an interrupted upload restarts with all its bytes", async () => {
  let broken = true;
  await using there = await registry((request, response) => {
    if (request.method === "GET") response.end("{}");
    else if (request.method === "HEAD") response.writeHead(404).end();
    else if (request.method === "POST") response.writeHead(202, { location: "/v2/a/blobs/uploads/1" }).end();
    else if (request.method === "PUT") response.writeHead(201).end();
    else if (broken) {
      broken = false;
      response.writeHead(503).end();
    } else response.writeHead(202, { location: "/v2/a/blobs/uploads/1" }).end();
  });
  const client = there.client();
  await client.connect();
  let opened = 0;
  const blob = { mediaType: "", digest: `sha256:${"0".repeat(64)}`, size: 5 };
  assert.equal(await hasBlob(client, blob.digest), false);
  await putBlob(client, blob, () => {
    opened++;
    return Readable.from([Buffer.from("bytes")]);
  });
  assert.equal(opened, 2);
  assert.deepEqual(
    there.asked.slice(-5).map((line) => line.split(" ")[0]),
    ["POST", "PATCH", "POST", "PATCH", "PUT"],
  );
});
