/** The swarm's labels in which `skein hosts` has recorded what an interrupted run left to do. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempDisposableSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { test } from "node:test";
import { readExistingSwarm } from "../../src/cli/hosts/swarm.ts";
import { createRootCa } from "../../src/swarm/ca/certificates.ts";
import { FIXTURES } from "./fixture.ts";

test("the pending promotions and the pending rotation are read", async () => {
  const Labels = JSON.parse(readFileSync(join(FIXTURES, "hosts-labels-1.json"), "utf8"));
  const responses: Record<string, unknown> = {
    version: { Components: [{ Name: "Skein", Version: "1.0.0" }] },
    swarm: { Spec: { Labels }, TLSInfo: { TrustRoot: (await createRootCa()).certPem } },
    networks: [],
    nodes: [],
  };
  using dir = mkdtempDisposableSync(join(tmpdir(), "labels-"));
  const path = join(dir.path, "engine.sock");
  await using server = createServer(({ url = "" }, response) =>
    response.setHeader("Content-Type", "application/json").end(JSON.stringify(responses[basename(url)] ?? {})),
  ).listen(path);
  await once(server, "listening");
  const { pendingManagers, pendingRotation } = await readExistingSwarm({ kind: "unix", path });
  assert.deepEqual([pendingManagers, pendingRotation], [["two", "three"], "one"]);
});
