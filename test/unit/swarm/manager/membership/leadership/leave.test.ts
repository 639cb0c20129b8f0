import assert from "node:assert/strict";
import { test } from "node:test";
import { leaveManagers } from "../../../../../../src/swarm/manager/membership/leadership/leave.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

/** Each step of `handOvers` and `answers` is taken once; the last one stays. */
function leaving(handOvers: (Error | "ok")[], answers: (Error | "ok" | "leaderless" | "removed")[]) {
  const clock = new VirtualClock();
  const next = <T>(steps: T[]) => (steps.length > 1 ? steps.shift() : steps[0]);
  let removed = false;
  const done = leaveManagers(
    {
      clock,
      handOver: async () => {
        const step = next(handOvers);
        if (step instanceof Error) throw step;
      },
      requestRemoval: () => {
        const step = next(answers);
        removed = step === "removed";
        if (step === "leaderless") return undefined;
        return step === "ok" ? Promise.resolve({}) : Promise.reject(step);
      },
      isRemoved: () => removed,
      pause: async () => void clock.advance(50),
    },
    6_000,
  );
  return done.then(() => clock.steady());
}

test("a leaving manager retries while leadership changes", async () => {
  const began = new VirtualClock().steady();
  const spent = await leaving(
    [new Error("not leader"), "ok"],
    ["leaderless", new Error("another manager leads"), "ok"],
  );
  assert.equal(spent - began, 150);
});

test("its removal also counts as success", async () => {
  await leaving(["ok"], ["removed"]);
});

test("it times out with the last error", async () => {
  await assert.rejects(leaving(["ok"], ["leaderless", new Error("refused")]), /refused/);
  await assert.rejects(leaving(["ok"], ["leaderless"]), /does not have a leader/);
});
