/** `GET /skein/v1/watch` names the topic in each line. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { Router } from "../../../src/api/http/router.ts";
import { createHttpServer } from "../../../src/api/http/server.ts";
import { watchRoutes } from "../../../src/api/watch.ts";
import { lines } from "../../../src/base/engine-client.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { testHost } from "../engine/fakes.ts";

test("each line names its topic", async (t) => {
  await using host = await testHost();
  const router = new Router().add(watchRoutes(host.engine, host.diagnostics));
  const server = createHttpServer({ router, log: nullLogger, headers: () => ({}) });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const { port } = server.address() as AddressInfo;
  const target = { kind: "tcp", host: "127.0.0.1", port, certs: undefined } as const;
  for (const expected of ["summary", "containers"]) {
    const stop = new AbortController();
    const stream = lines(target, `/skein/v1/watch?topic=${expected}`, stop.signal);
    const { topic } = (await stream.next()).value as Record<string, unknown>;
    stop.abort();
    assert.equal(topic, expected);
  }
});
