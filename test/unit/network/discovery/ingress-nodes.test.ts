import assert from "node:assert/strict";
import { test } from "node:test";
import { EntryNodes } from "../../../../src/network/discovery/ingress-nodes.ts";
import { encodeEntryNode } from "../../../../src/network/discovery/mesh-record.ts";

const value = (last: number) =>
  encodeEntryNode({ address: `10.0.0.${last}`, mac: `02:42:00:00:00:0${last}`, returns: true });
const create = (owner: string, key: string, last: number, networkId = "ingress") =>
  ({ kind: "create", networkId, key, owner, value: value(last) }) as const;
const end = (owner: string, key: string, networkId = "ingress") =>
  ({ kind: "delete", networkId, key, owner, value: new Uint8Array() }) as const;
const shown = (entries: EntryNodes) =>
  [...entries.byNode()].map(([owner, { address }]) => `${owner} ${address.split(".")[3]}`).join(", ");

test("a recreated entry survives a late delete of its predecessor", () => {
  const entries = new EntryNodes();
  assert.ok(entries.apply(create("a", "old", 1)));
  assert.ok(entries.apply(create("a", "new", 2)));
  assert.equal(shown(entries), "a 2");
  assert.ok(entries.apply(end("a", "old")));
  assert.equal(shown(entries), "a 2");
  assert.ok(entries.apply(end("a", "new")));
  assert.equal(shown(entries), "");
});

test("deletes on another ingress network, or by another node with the same key, leave the entries alone", () => {
  const entries = new EntryNodes();
  entries.apply(create("a", "key", 1));
  entries.apply(create("a", "key", 2, "ingress2"));
  entries.apply(create("b", "key", 3, "ingress2"));
  assert.ok(entries.apply(end("a", "key")));
  assert.equal(shown(entries), "a 2, b 3");
  assert.equal(entries.apply(end("a", "key")), false, "said twice");
  assert.equal(entries.apply(create("b", "key", 3, "ingress2")), false, "said twice");
});

test("if two nodes claim one address, the later announcement comes last", () => {
  const entries = new EntryNodes();
  entries.apply(create("a", "k", 1));
  entries.apply(create("b", "k", 2));
  entries.apply(create("a", "k2", 2));
  assert.equal(shown(entries), "b 2, a 2");
});

test("an invalid record is no entry, and removes the previous one", () => {
  const entries = new EntryNodes();
  assert.equal(entries.apply({ ...create("a", "k", 1), value: Buffer.from("{}") }), false);
  entries.apply(create("a", "k", 1));
  assert.ok(entries.apply({ ...create("a", "k", 1), kind: "update", value: Buffer.from("{}") }));
  assert.equal(shown(entries), "");
});

test("resync follows the database for present nodes, and leaves absent ones to expire", () => {
  const entries = new EntryNodes();
  entries.apply(create("gone", "k", 1));
  entries.apply(create("here", "stale", 2));
  entries.apply(create("other", "k", 4, "ingress2"));
  const entry = (owner: string, key: string, last: number) => ({
    key,
    owner,
    value: value(last),
    ownerAddress: "192.0.2.1",
    local: owner === "self",
  });
  const announced = [entry("here", "k", 3), entry("missed", "k", 5), entry("self", "k", 6)];
  assert.equal(
    entries.resync("ingress", announced, (owner) => owner !== "gone"),
    3,
  );
  assert.equal(shown(entries), "gone 1, other 4, here 3, missed 5");
  assert.equal(
    entries.resync("ingress", announced, (owner) => owner !== "gone"),
    0,
  );
  assert.ok(entries.drop("gone"));
  assert.equal(entries.drop("gone"), false);
  const kept = entries.entries("ingress").map(({ owner, key }) => `${owner} ${key}`);
  assert.deepEqual(kept, ["here k", "missed k"]);
});
