import assert from "node:assert/strict";
import { mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../src/base/log.ts";
import { NetworkStore } from "../../src/network/store.ts";
import { natNodeAddress } from "../../src/swarm/status/nat.ts";
import { readState } from "../../src/swarm/node/state-file.ts";

test("a node behind NAT keeps its address, its peers and its relays", () => {
  const stored = JSON.parse(readFileSync(new URL("fixtures/nat-1.json", import.meta.url), "utf8"));
  using dir = mkdtempDisposableSync(join(tmpdir(), "nat-"));
  for (const name of ["state", "cluster", "wireguard"])
    writeFileSync(join(dir.path, `${name}.json`), JSON.stringify(stored[name]));
  const store = new NetworkStore(dir.path, nullLogger);
  assert.deepEqual(readState(dir.path), stored.state);
  assert.deepEqual(store.cluster(), stored.cluster);
  assert.deepEqual(store.wireguardHosts(), stored.wireguard);
  assert.equal(natNodeAddress(stored.nodeId, stored.cluster.bindAddress), stored.cluster.advertiseAddress);
});
