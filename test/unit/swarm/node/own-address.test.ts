import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { OwnAddress } from "../../../../src/swarm/node/own-address.ts";
import type { StoredNode } from "../../../../src/swarm/node/state-file.ts";

const [OLD, NEW] = ["192.0.2.5", "192.0.2.6"];
/** As an earlier version wrote it. */
const worker: StoredNode = {
  listenAddr: "0.0.0.0:2377",
  advertiseAddr: `${OLD}:2377`,
  dataPathAddr: "",
  manager: false,
  remotes: [{ nodeId: "m", addr: "192.0.2.1:2377" }],
};
const onlyManager = { ...worker, manager: true, remotes: [{ nodeId: "n", addr: `${OLD}:2377` }] };

/** The advertised address and the lost ones after the host has had each of these sets of addresses. */
async function after(stored: StoredNode, sets: string[][], options: { lastBound?: string; cutOff?: boolean } = {}) {
  let present: string[] = [];
  let state = stored;
  const address = new OwnAddress({
    host: { all: () => present, only: () => present[0] ?? "", lastBound: () => options.lastBound },
    dial: async () => (options.cutOff ? Promise.reject(new Error("timeout")) : (present[0] ?? "")),
    log: nullLogger,
  });
  for (present of sets) state = await address.follow(state, "n");
  assert.equal(address.warning !== undefined, address.gone.length > 0);
  assert.equal(await address.follow(state, "n"), state, "nothing more to write");
  return [state.advertiseAddr.replace(":2377", ""), ...address.gone];
}

test("a detected address follows the host, but only to one that reaches a manager", async () => {
  const state = { ...worker, autoAddress: true };
  assert.deepEqual(await after(state, [[OLD], [NEW]]), [NEW]);
  assert.deepEqual(await after(state, [[OLD], [NEW, OLD]]), [OLD]);
  assert.deepEqual(await after(state, [[OLD], [NEW]], { cutOff: true }), [OLD, OLD]);
  assert.deepEqual(await after({ ...onlyManager, autoAddress: true }, [[OLD], [NEW]], { cutOff: true }), [NEW]);
});

test("an address that comes back is used again", async () => {
  assert.deepEqual(await after({ ...worker, autoAddress: true }, [[OLD], [NEW], [NEW, OLD]]), [OLD]);
  assert.deepEqual(await after({ ...worker, autoAddress: true }, [[OLD], [NEW], [OLD]]), [OLD]);
});

test("explicit addresses are reported while they are gone", async () => {
  const state = { ...worker, autoAddress: false };
  assert.deepEqual(await after(state, [[OLD], [NEW]]), [OLD, OLD]);
  assert.deepEqual(await after(state, [[OLD], [NEW], [OLD]]), [OLD]);
  assert.deepEqual(await after({ ...state, dataPathAddr: NEW }, [[OLD, NEW], [OLD]]), [OLD, NEW]);
  assert.deepEqual(await after({ ...worker, autoAddress: true, listenAddr: `${OLD}:2377` }, [[OLD], [NEW]]), [
    OLD,
    OLD,
  ]);
});

test("an address behind NAT is neither replaced nor reported", async () => {
  assert.deepEqual(await after({ ...worker, autoAddress: false }, [[NEW]]), [OLD]);
  assert.deepEqual(await after(worker, [[NEW]], { lastBound: NEW }), [OLD]);
});

test("an earlier version's worker follows the host; its only manager reports", async () => {
  assert.deepEqual(await after(worker, [[NEW]], { lastBound: OLD }), [NEW]);
  assert.deepEqual(await after(onlyManager, [[NEW]], { lastBound: OLD }), [OLD, OLD]);
});
