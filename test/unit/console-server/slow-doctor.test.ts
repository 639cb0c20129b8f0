// @isolated
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempDisposableSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { systemClock } from "../../../src/base/time/clock.ts";
import { engineRoutes } from "../../../src/console-server/engine.ts";
import { findRoute } from "../../../src/console-server/routes.ts";

test("the console waits for checks that take a minute", async (t) => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-console-"));
  const target = { kind: "unix", path: join(dir.path, "engine.sock") } as const;
  await using engine = createServer((_, response) => {
    t.mock.timers.tick(60_000);
    response.setHeader("content-type", "application/json").end('{"checks":[]}');
  });
  await once(engine.listen(target.path), "listening");
  t.mock.timers.enable({ apis: ["setTimeout"] });

  const { route, params } = findRoute(engineRoutes({ target, clock: systemClock }), "GET", "/api/doctor");
  assert.ok(route.role !== "anyone");
  const user = { name: "anna", from: "192.0.2.1", role: "admin" } as const;
  const query = new URLSearchParams();
  const response = await route.handle({ params, user, query, body: undefined, signal: t.signal, require: () => {} });
  assert.deepEqual(response.kind === "json" && response.value, { checks: [] });
});
