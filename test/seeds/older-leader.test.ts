/** Leadership passes back and forth between this version and 0.3.0, in the middle of each kind of replacement. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { leaderCode } from "../sim/cluster/leader.ts";
import type { Scenario, Step } from "../sim/scenario/types.ts";
import type { Definition } from "../sim/scenario/workload.ts";
import { simulate } from "../sim/simulate.ts";
import { earlierCheckout } from "../support/earlier-version.ts";

const files = [
  "store/store",
  "manager/dispatcher/dispatcher",
  "manager/volume-moves/mover",
  "manager/control-loops",
  "manager/control/control",
];
const modules = await Promise.all(files.map((file) => import(`${earlierCheckout("08460eeb")}/src/swarm/${file}.ts`)));
const versions = [leaderCode.next(), Object.assign({}, ...modules)];

const web: Definition = { replicas: 4, healthCheck: true, delay: 3 };
const release = (change: Definition = {}): Step => ({ do: "edit and deploy", service: "a", change });
const failing = release({ program: "crashes while starting", onFailure: "rollback" });
const drain: Step = { do: "drain", host: "w1" };

/** The elections begin during the last step. `result` is a line of the event log. */
const cases: Record<string, Pick<Scenario, "stack" | "steps"> & { result: RegExp }> = {
  "a stop-first update": { stack: { a: web }, steps: [release()], result: /update completed/ },
  "a start-first update": {
    stack: { a: { ...web, startFirst: true } },
    steps: [release()],
    result: /update completed/,
  },
  "a failing update": { stack: { a: web }, steps: [failing], result: /rollback completed/ },
  "an update that waits": {
    stack: { a: web, b: { ...web, after: true } },
    steps: [{ do: "edit all and deploy" }],
    result: /app_b: update \w+ update completed/,
  },
  "a stop-first drain": { stack: { a: { ...web, replicas: 9 } }, steps: [drain], result: /drain reports.*succeeded/ },
  "a start-first drain": {
    stack: { a: { ...web, replicas: 9, startFirst: true } },
    steps: [drain],
    result: /drain reports.*succeeded/,
  },
  "a rebalance": {
    stack: { a: { ...web, replicas: 6 } },
    steps: [drain, { do: "activate", host: "w1" }, { do: "rebalance" }],
    result: /rebalance reports.*"moved".*succeeded/,
  },
  "a volume move": {
    stack: { a: { mount: "volume", stay: true, grace: 10 } },
    steps: [{ do: "move", service: "a" }],
    result: /COMMITTED/,
  },
};

for (const [name, { stack, steps, result }] of Object.entries(cases)) {
  test(`${name} keeps every invariant and ends`, async (t) => {
    let term = 0;
    t.mock.method(leaderCode, "next", () => versions[term++ % 2]);
    for (const first of [0, 1]) {
      for (const [seed, wait] of [0, 0.5, 2, 4].entries()) {
        term = first;
        const elections: Step[] = Array(4).fill({ fault: "leader change", wait: 4 + wait });
        const begun = steps.map((step) => (step === steps.at(-1) ? { ...step, wait } : step));
        const { violations, log } = await simulate({ seed, stack, steps: [...begun, ...elections] });
        assert.deepEqual(violations, []);
        assert.equal(term - first, 5, "five leaders");
        assert.ok(
          log.some((line) => result.test(line)),
          log.slice(-20).join("\n"),
        );
      }
    }
  });
}
