import assert from "node:assert/strict";
import { test } from "node:test";
import type { KnownMember } from "../../../../src/gossip/memberlist/state.ts";
import { NodeEventHandler } from "../../../../src/gossip/networkdb/node-events.ts";
import { Peers } from "../../../../src/gossip/networkdb/peers.ts";
import { GossipTables } from "../../../../src/gossip/networkdb/tables.ts";
import type { NodeEvent } from "../../../../src/gossip/types.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const member = (name: string) => ({ name, address: "10.0.0.2", port: 7946, meta: new Uint8Array() }) as KnownMember;

/** A node that has learned of these names of one host, in this order. */
function knowing(...names: string[]) {
  const events: string[] = [];
  const core = {
    options: { clock: new VirtualClock(), onNode: ({ kind, name }: NodeEvent) => events.push(`${kind} ${name}`) },
    peers: new Peers("self"),
    tables: new GossipTables(),
    list: { live: member },
    bulk: { forget() {} },
    notify() {},
  };
  const handler = new NodeEventHandler(core as never, undefined as never, () => {});
  for (const name of names) handler.joined(member(name));
  events.length = 0;
  return { handler, events };
}

test("a restarted host does not leave with its earlier name, even if that name became known last", () => {
  const { handler, events } = knowing("new", "old");
  handler.left(member("old"));
  assert.deepEqual(events, ["replaced old"]);
});

test("a host leaves with its only name, or when it announces so", () => {
  const single = knowing("only");
  single.handler.left(member("only"));
  const restarted = knowing("old", "new");
  restarted.handler.gone("new", "left");
  assert.deepEqual([...single.events, ...restarted.events], ["left only", "left new"]);
});
