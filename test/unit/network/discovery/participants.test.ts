/** How tasks that are not healthy yet take part in discovery. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { localParticipants, localStarting, standIns } from "../../../../src/network/discovery/participants.ts";
import {
  ENDPOINT_TABLE,
  encodeEndpoint,
  encodePeer,
  PEER_TABLE,
  STARTING_TABLE,
} from "../../../../src/network/discovery/records.ts";
import { NetworkTables } from "../../../../src/network/discovery/tables.ts";
import type { SandboxState } from "../../../../src/network/state.ts";
import { endpoint, network, sandbox, world } from "../fixtures.ts";

const networks = [
  network({ id: "net", name: "net", driver: "overlay" }),
  network({ id: "ingress", name: "ingress", driver: "overlay", ingress: true }),
  network({ id: "https", name: "https", driver: "overlay", labels: { "skein.https.network": "true" } }),
];

function task(name: string, state: Partial<SandboxState>): SandboxState {
  const id = name.split(".")[0] ?? "";
  const service = { id, name: id, vip: "", aliases: [], ingressPorts: [] };
  return sandbox(
    name,
    networks.map(({ spec }) => endpoint({ networkId: spec.id, name, service })),
    state,
  );
}

test("a starting task stands in only for a service without a healthy task, and never for ports or domains", () => {
  const starting = { activity: "inactive", isStarting: true } as const;
  const host = world(networks, [
    task("served.1", {}),
    task("served.2", starting),
    task("replaced.1", { activity: "draining" }),
    task("replaced.2", starting),
    task("new.1", starting),
    task("unnamed.1", { activity: "inactive" }),
  ]);
  const chosen = (id: string) => standIns(localStarting(host, id), localParticipants(host, id)).map(({ name }) => name);
  assert.deepEqual(["net", "ingress", "https"].map(chosen), [["replaced.2", "new.1"], [], []]);
});

test("a remote task is starting from its peer record until its endpoint record, also after a restart", () => {
  const tables = new NetworkTables();
  const own = endpoint({ networkId: "net" });
  const from = { kind: "create", key: "k", owner: "node", ownerAddress: "192.0.2.2", local: false } as const;
  const counts = (of = tables) => [of.starting().length, of.running().length];
  assert.equal(tables.apply({ ...from, table: STARTING_TABLE, value: encodeEndpoint(own, false) }), "endpoints");
  assert.deepEqual(counts(), [0, 0]);
  tables.apply({ ...from, table: PEER_TABLE, value: encodePeer(own, "192.0.2.2") });
  assert.deepEqual([counts(), tables.starting()[0]?.starting], [[1, 0], true]);

  const restarted = new NetworkTables();
  for (const entry of tables.entries()) restarted.apply({ ...from, ...entry }, 0);
  assert.deepEqual(counts(restarted), [1, 0]);
  const stale = restarted.staleRecords().find(({ table }) => table === STARTING_TABLE) ?? assert.fail();
  assert.deepEqual([restarted.drop(stale), counts(restarted)], ["endpoints", [0, 0]]);

  tables.apply({ ...from, table: ENDPOINT_TABLE, value: encodeEndpoint(own, false) });
  assert.deepEqual(counts(), [0, 1]);
});
