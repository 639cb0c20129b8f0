import assert from "node:assert/strict";
import { test } from "node:test";
import { intact, verifyLargeTables } from "../../../../src/network/reconcile/nft-verify.ts";
import { chain, tableOf } from "../../../../src/network/plan/nft-table.ts";
import type { LoadedTable } from "../../../../src/network/reconcile/nft-checkpoint.ts";

const ID = "ip skein-t";

/** A namespace with one table; `content` is what the kernel would list. */
function namespace(size: number) {
  const table = tableOf("ip", "skein-t", [chain("c", ["x".repeat(size)])]);
  const state = { content: "as loaded", listings: 0, stamp: 1, rules: [{ chain: "c", handle: 1, comment: "" }] };
  const loaded = new Map<string, LoadedTable>([[ID, { table, fingerprint: undefined, looks: 0, suspect: false }]]);
  const list = () => {
    state.listings++;
    return [state.content];
  };
  const open = { loaded, nft: { list, rules: () => state.rules, textAsync: async () => list().join("") } };
  const check = () => intact(open, ID, state.stamp) === table.body;
  const pass = async () => {
    await verifyLargeTables(open);
    return check();
  };
  const touch = () => {
    for (const table of loaded.values()) table.suspect = true;
  };
  return { state, loaded, check, pass, touch, table };
}

test("a small table is listed on request, unless it was intact and nothing has changed since", () => {
  const { state, check } = namespace(100);
  assert.ok(check());
  assert.ok(check());
  assert.equal(state.listings, 1);
  state.content = "changed";
  state.stamp++;
  assert.ok(!check());
  assert.ok(!check(), "until it is repaired");
  assert.equal(state.listings, 3);
});

test("a large table is listed by the pass after an external nftables change, and rarely otherwise", async () => {
  const { state, loaded, check, pass, touch, table } = namespace(60_000);
  assert.ok(await pass());
  assert.equal(state.listings, 0, "it has just changed");
  assert.ok(await pass(), "the next pass takes its fingerprint");
  for (let i = 0; i < 10; i++) assert.ok(await pass());
  assert.equal(state.listings, 1);
  state.content = "changed";
  touch();
  assert.ok(
    check(),
    "not immediately, or a program that updates a set every second would cause a listing every second",
  );
  assert.ok(!(await pass()), "but by the pass");
  assert.equal(state.listings, 2);
  loaded.set(ID, { table, fingerprint: undefined, looks: 0, suspect: false });
  for (let i = 0; i < 40; i++) assert.ok(await pass());
  assert.equal(state.listings, 4, "one pass in twenty checks it anyway");
});

test("dynamic set elements do not count as a change to a large table, but other external changes do", async () => {
  const { state, pass, touch } = namespace(60_000);
  const table = (seen: string, ours: string) => `table inet skein-t {
\tset seen {
\t\ttype ipv4_addr
\t\tflags dynamic,timeout
\t\telements = { ${seen} }
\t}

\tset ours {
\t\ttype ipv4_addr
\t\telements = { ${ours} }
\t}
}
`;
  state.content = table("192.0.2.1 expires 5s", "192.0.2.7");
  touch();
  assert.ok(await pass());
  state.content = table("192.0.2.1 expires 1s,\n\t\t\t     192.0.2.2 expires 9s", "192.0.2.7");
  touch();
  assert.ok(await pass());
  state.content = table("192.0.2.1 expires 1s", "192.0.2.8");
  touch();
  assert.ok(!(await pass()));
});

test("after an external change that precedes its first listing, a table is kept only if it has the planned rules", async () => {
  for (const size of [100, 60_000]) {
    const whole = namespace(size);
    whole.touch();
    assert.ok(whole.check() && (await whole.pass()));
    const flushed = namespace(size);
    flushed.state.rules = [];
    flushed.touch();
    assert.ok(!flushed.check());
  }
});
