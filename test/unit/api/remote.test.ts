/** The routes that managers may call remotely: reads, and exec unless the host disables it. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { createApi } from "../../../src/api/index.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { oneInterface } from "./swarm/server.ts";
import { fakeBuilder, fakeBuildkit, testHost } from "../engine/fakes.ts";

test("reads are allowed, writes are refused, and exec depends on the host's setting; clients may add events", async () => {
  await using host = await testHost();
  const options = {
    engine: host.engine,
    diagnostics: host.diagnostics,
    builder: fakeBuilder,
    buildkit: fakeBuildkit,
    log: nullLogger,
  };
  let calls = 0;
  const call = async (given: Parameters<typeof createApi>[1], method: string, path: string, body = {}) => {
    const server = createApi({ ...options, interfaces: () => oneInterface }, given);
    const socketPath = join(tmpdir(), `skein-remote-${process.pid}-${++calls}.sock`);
    server.listen(socketPath);
    await once(server, "listening");
    try {
      const sent = request({ socketPath, method, path, headers: { "content-type": "application/json" } });
      sent.end(method === "POST" ? JSON.stringify(body) : undefined);
      const [response] = await once(sent, "response");
      let text = "";
      for await (const part of response) text += part;
      return { status: Number(response.statusCode), text };
    } finally {
      server.closeAllConnections();
      server.close();
    }
  };
  const remote = { isRemote: true };
  for (const path of ["/containers/json", "/volumes", "/skein/v1/usage"]) {
    assert.equal((await call(remote, "GET", path)).status, 200, path);
  }
  for (const path of ["/volumes/x", "/images/x"]) assert.equal((await call(remote, "DELETE", path)).status, 403, path);
  for (const path of ["/containers/create", "/containers/x/kill", "/skein/v1/events", "/containers/x/archive"]) {
    assert.equal((await call(remote, "POST", path)).status, path.endsWith("archive") ? 404 : 403, path);
  }
  assert.equal((await call(remote, "POST", "/containers/x/exec")).status, 404, "there is no such container");
  for (const path of [
    "/containers/x/exec",
    "/exec/x/start",
    "/exec/x/resize",
    "/v1.47/exec/x/start",
    "/skein/v1/containers/x/forward?port=1",
  ]) {
    const refused = await call({ isRemote: true, exec: false }, "POST", path);
    assert.equal(refused.status, 403, path);
    assert.match(refused.text, /--no-remote-exec/);
  }
  const event = { type: "service", action: "update", id: "s1", attributes: { name: "web", by: "anna" } };
  assert.equal((await call({}, "POST", "/skein/v1/events", event)).status, 201);
  assert.equal((await call({}, "POST", "/skein/v1/events", { type: "service" })).status, 400);
  const long = { ...event, attributes: { name: "x".repeat(5_000) } };
  assert.equal((await call({}, "POST", "/skein/v1/events", long)).status, 400);
  const [kept] = JSON.parse((await call({}, "GET", "/skein/v1/events?about=anna")).text);
  assert.deepEqual({ ...kept, at: 0 }, { ...event, at: 0 });
  assert.equal((await call({}, "GET", "/skein/v1/events?about=anna&exclude=service")).text.trim(), "[]");
});
