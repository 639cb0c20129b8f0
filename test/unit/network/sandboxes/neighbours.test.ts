import assert from "node:assert/strict";
import { test } from "node:test";
import type { Neigh } from "../../../../src/kernel/types.ts";
import { NetworkIndex } from "../../../../src/network/network-index.ts";
import { Neighbours, outdated } from "../../../../src/network/sandboxes/neighbours.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const entry = (address: string, mac: string, rest: Partial<Neigh> = {}): Neigh => ({
  link: 2,
  address,
  mac,
  permanent: false,
  state: "reachable",
  ...rest,
});

test("only non-permanent entries on the device with a different MAC are stale", () => {
  const known = new Map([
    ["10.0.0.5", "02:42:00:00:00:05"],
    ["fd00::5", "02:42:00:00:00:05"],
  ]);
  const stale = entry("10.0.0.5", "02:42:00:00:00:99", { state: "stale" });
  const stale6 = entry("fd00::5", "02:42:00:00:00:99");
  const right = [
    entry("10.0.0.5", "02:42:00:00:00:05"),
    entry("10.0.0.5", "02:42:00:00:00:99", { link: 3 }),
    entry("10.0.0.5", "02:42:00:00:00:99", { permanent: true }),
    entry("10.0.0.5", "", { state: "incomplete" }),
    entry("10.0.0.1", "02:42:00:00:00:01"),
  ];
  assert.deepEqual(outdated([...right, stale, stale6], 2, known), [stale, stale6]);
});

test("sandboxes are checked when an address changes its MAC; for a new address only shortly after the daemon starts", () => {
  for (const hasInherited of [false, true]) {
    const clock = new VirtualClock();
    const neighs: { address: string; mac: string }[] = [];
    const box = { id: "c1", endpoints: [{ networkId: "n1", ifName: "eth0", ipv4: "", ipv6: "" }] };
    let looks = 0;
    const neighbours = new Neighbours({
      clock,
      hasInherited,
      world: { sandboxes: new Map([["c1", box]]), networks: new NetworkIndex() },
      planOf: () => ({ neighs }),
      namespaces: { find: () => void looks++ },
    } as never);
    const isLookedAfter = (address: string, mac: string) => {
      neighs.splice(0, 1, { address, mac });
      looks = 0;
      neighbours.follow("n1");
      return looks > 0;
    };
    assert.equal(isLookedAfter("10.0.0.5", "a"), true);
    assert.equal(isLookedAfter("10.0.0.6", "b"), hasInherited);
    clock.advance(120_000);
    assert.equal(isLookedAfter("10.0.0.7", "c"), false);
    assert.equal(isLookedAfter("10.0.0.5", "d"), true);
    box.endpoints = [{ networkId: "n1", ifName: "eth0", ipv4: "10.0.0.5/24", ipv6: "", mac: "e" } as never];
    neighbours.follow("n1");
    box.endpoints = [{ networkId: "n1", ifName: "eth0", ipv4: "", ipv6: "" }];
    looks = 0;
    neighbours.follow("n1");
    assert.ok(looks > 0, "the remote claim applies again once the local one is gone");
  }
});
