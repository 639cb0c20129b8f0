/** `GET /skein/v1/watch` accepts the parameters `topic` and `look`, and each line has both fields. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { Router } from "../../../src/api/http/router.ts";
import { createHttpServer } from "../../../src/api/http/server.ts";
import { watchRoutes } from "../../../src/api/watch.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { lines } from "../../../src/base/engine-client.ts";
import { testHost } from "../engine/fakes.ts";

test("topic and look select the same tables, and summary is an alias of now", async (t) => {
  await using host = await testHost();
  const router = new Router().add(watchRoutes(host.engine, host.diagnostics));
  const server = createHttpServer({ router, log: nullLogger, headers: () => ({}) });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  const target = { kind: "tcp", host: "127.0.0.1", port, certs: undefined } as const;
  for (const [query, expected] of [
    ["topic=summary", { topic: "summary", look: "now" }],
    ["look=now", { topic: "summary", look: "now" }],
    ["look=summary", { topic: "summary", look: "now" }],
    ["topic=containers", { topic: "containers", look: "containers" }],
  ] as const) {
    const stop = new AbortController();
    const stream = lines(target, `/skein/v1/watch?${query}`, stop.signal);
    const { topic, look } = (await stream.next()).value as Record<string, unknown>;
    stop.abort();
    assert.deepEqual({ topic, look }, expected, query);
  }
});
