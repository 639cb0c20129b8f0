import assert from "node:assert/strict";
import { test } from "node:test";
import { serviceSubject } from "../../../../src/base/policy/verdict.ts";
import { Lookups } from "../../../../src/network/flows/lookups.ts";
import { RemoteOwners } from "../../../../src/network/flows/naming.ts";
import { FLOW_SET_SIZE } from "../../../../src/network/plan/flow-sets.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

test("an address keeps its owner for a minute after the task exits, unless another takes it", async () => {
  const clock = new VirtualClock();
  const owners = new RemoteOwners(clock);
  const peer = (address: string, name: string) => ({
    endpointId: name,
    address,
    prefix: 24,
    mac: "",
    vtep: "",
    workload: { kind: "container", name } as const,
  });
  const names = () => [...owners.byAddress().values()].map((one) => one?.name);
  const next = [peer("10.0.1.3", "next")];
  owners.follow([peer("10.0.1.2", "job"), peer("10.0.1.3", "old")]);
  owners.follow(next);
  assert.deepEqual(names(), ["job", "next"]);
  await clock.advance(60_000);
  owners.follow(next);
  assert.deepEqual(names(), ["next"]);
});

test("a flood of lookups is bounded, and names are made printable", () => {
  const lookups = new Lookups();
  const subject = serviceSubject("web", { "skein.policy.to": "none" });
  lookups.add(subject, { sandboxId: "", name: "\x1b[2J.example", verdict: "refused", addresses: [] });
  for (let at = 0; at < 12_000; at++) {
    lookups.add(subject, { sandboxId: "", name: `n${at}.example`, verdict: "audited", addresses: [`a${at}`] });
  }
  const { samples, lost } = lookups.take();
  assert.deepEqual(
    [samples.length, samples.length + lost, samples[0]?.callee.name],
    [FLOW_SET_SIZE, 12_001, "??2J.example"],
  );
  assert.deepEqual([lookups.namesOf("web", "a0"), lookups.namesOf("web", "a11999")], [undefined, ["n11999.example"]]);
});
