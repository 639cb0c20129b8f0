import assert from "node:assert/strict";
import { test } from "node:test";
import { type CallerRecord, CallerSets, callerSet } from "../../../../src/network/policy/callers.ts";
import { random } from "../../../support/random.ts";
import type { TablePart } from "../../../../src/network/plan/nft-table.ts";

test("sets that follow their records equal sets built at once", () => {
  const below = random(7);
  const record = (): CallerRecord => {
    const n = 10 + below(60);
    const workload = { kind: "service", stack: "shop", name: `shop_${n % 3}` } as const;
    return {
      mac: `02:42:00:00:00:${n}`,
      address: `10.0.1.${below(4) === 0 ? n * 2 : n}`,
      ...(n % 7 > 0 && { workload }),
    };
  };
  const following = new CallerSets(undefined);
  const many = Array.from({ length: 300 }, (_, n) => ({
    mac: "02:42:00:00:01:00",
    address: `10.1.${n >> 8}.${n & 255}`,
  }));
  let lists: CallerRecord[][] = [many, []];
  let before: readonly TablePart[] = [];
  let edits = 0;
  for (let step = 0; step < 200; step++) {
    lists = lists.map((list) => [
      ...list.filter(() => below(step % 50 === 49 ? 2 : 40) > 0),
      ...Array.from({ length: below(3) }, record),
    ]);
    const callers = new Set(["shop/*", "shop/1", "shop/2"].filter(() => below(10) > 0));
    const parts = following.parts(callers, lists);
    const all = lists.flat();
    const macs = (name: string) =>
      all.flatMap(({ mac, workload }) => (workload && (name === "*" || workload.name === `shop_${name}`) ? mac : []));
    const expected = [
      ["known4", all.map(({ mac, address }) => `${mac} . ${address}`)],
      ["known6", []],
      ...[...callers].map((caller) => [callerSet(caller), macs(caller.slice("shop/".length))] as const),
    ] as const;
    assert.deepEqual(
      Object.fromEntries(parts.map(({ name, members }) => [name, members.toSorted()])),
      Object.fromEntries(expected.map(([name, members]) => [name, [...new Set(members)].sort()])),
    );
    for (const { members, text } of parts) assert.equal(text, members.join(", "));
    for (const { name, members, edit } of parts) {
      const was = before.find((one) => one.name === name);
      if (!was?.edit || edit?.base !== was.edit.id) continue;
      assert.deepEqual([...was.members.filter((one) => !edit.gone.includes(one)), ...edit.added], members);
      edits++;
    }
    before = parts;
  }
  assert.ok(edits > 20, "edits are checked");
});
