import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { planAllSlots } from "../../../src/cli/drain-volumes.ts";

test("a drain falls back to the pinned slots with an older manager, but not with one that fails", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-drain-"));
  t.after(() => rmSync(dir, { recursive: true }));
  let status = 404;
  await using server = createServer(({ url = "" }, response) => {
    if (url.endsWith("/drain/volumes")) response.writeHead(status).end('{"message": "refused"}');
    else if (url.endsWith("/pins")) response.end('{"slots": [{"service": "db", "slot": 1, "nodeId": "n1"}]}');
    else response.end('{"service": "db"}');
  });
  const target = { kind: "unix", path: join(dir, "socket") } as const;
  await once(server.listen(target.path), "listening");
  const output = t.mock.method(process.stderr, "write", () => true);
  assert.deepEqual(await planAllSlots(target, "n1", { json: true }), { plans: [{ service: "db" }], left: [] });
  assert.match(String(output.mock.calls[0]?.arguments[0]), /only the volumes of pinned services/);
  status = 503;
  await assert.rejects(planAllSlots(target, "n1", { json: true }), /refused/);
});
