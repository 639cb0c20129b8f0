import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempDisposableSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { requireMovable } from "../../../src/cli/drain-volumes.ts";

test("a refused drain says so if an earlier one's move continues", async () => {
  using directory = mkdtempDisposableSync(join(tmpdir(), "drain-"));
  const path = join(directory.path, "engine.sock");
  const moves = [{ service: "db", slot: 1, finished: false }];
  await using server = createServer((_, response) => response.end(JSON.stringify({ moves }))).listen(path);
  await once(server, "listening");
  const drain = (service: string) =>
    requireMovable({ kind: "unix", path }, [{ service, slot: 1, refusals: [{ reason: "no", commands: [] }] } as never]);
  await assert.rejects(drain("db"), /The move of db\.1 continues/);
  await assert.rejects(drain("cache"), /With --leave cache, those volumes stay/);
});
