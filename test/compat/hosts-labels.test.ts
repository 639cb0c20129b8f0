/** The labels and fields in which `skein hosts` has recorded what an interrupted run left to do. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdtempDisposableSync, readFileSync } from "node:fs";
import { createServer } from "node:http";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { test } from "node:test";
import { readExistingSwarm } from "../../src/cli/hosts/swarm.ts";
import { createRootCa } from "../../src/swarm/ca/certificates.ts";
import { REBOOT_SINCE } from "../../src/swarm/status/host-shutdown.ts";
import { decodeObject } from "../../src/swarm/store/objects.ts";
import { FIXTURES } from "./fixture.ts";

const fixture = (name: string) => readFileSync(join(FIXTURES, name));

async function swarmWith(Labels: object, nodeLabels = {}) {
  const responses: Record<string, unknown> = {
    version: { Components: [{ Name: "Skein", Version: "1.0.0" }] },
    swarm: { Spec: { Labels }, TLSInfo: { TrustRoot: (await createRootCa()).certPem } },
    networks: [],
    nodes: [{ Spec: { Labels: nodeLabels } }],
  };
  using dir = mkdtempDisposableSync(join(tmpdir(), "labels-"));
  const path = join(dir.path, "engine.sock");
  await using server = createServer(({ url = "" }, response) =>
    response.setHeader("Content-Type", "application/json").end(JSON.stringify(responses[basename(url)] ?? {})),
  ).listen(path);
  await once(server, "listening");
  return await readExistingSwarm({ kind: "unix", path });
}

test("the pending promotions and the pending rotation are read", async () => {
  const { pendingManagers, pendingRotation } = await swarmWith(JSON.parse(`${fixture("hosts-labels-1.json")}`));
  assert.deepEqual([pendingManagers, pendingRotation], [["two", "three"], "one"]);
});

test("the pending starts and an interrupted reboot are read", async () => {
  const labels = JSON.parse(`${fixture("hosts-labels-2.json")}`);
  const { pendingStarts, nodes } = await swarmWith(labels.swarm, labels.node);
  assert.deepEqual([pendingStarts, nodes[0]?.availabilityBeforeReboot], [["shop_db", "shop_app"], "pause"]);
  assert.ok(REBOOT_SINCE in labels.node);
});

test("a demoted node is still known to have been a manager", () => {
  assert.equal(decodeObject("node", fixture("demoted-node-1.pb"), 1n).wasManager, true);
});
