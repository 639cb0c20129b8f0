import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { globSync, readFileSync } from "node:fs";
import { test } from "node:test";
import { checkScenario, scenarioOf } from "./explore.ts";
import * as invariants from "./invariants/index.ts";
import { regressions } from "./regressions/index.ts";
import { simulate } from "./simulate.ts";

for (const [name, scenario] of regressions) test(name, () => checkScenario(scenario));

test("a seed gives the same event log in a new process, whatever ran before it", async () => {
  const seeds = [1, 2, 3, 4, 5, 6, 7, 8];
  const script = `
    import { scenarioOf } from "./explore.ts";
    import { simulate } from "./simulate.ts";
    const logs = {};
    for (const seed of [${seeds.toReversed()}]) logs[seed] = (await simulate((await scenarioOf(seed)))).log;
    console.log(JSON.stringify(logs));`;
  const options = { cwd: import.meta.dirname, input: script, encoding: "utf8", maxBuffer: 2 ** 28 } as const;
  const logs = JSON.parse(execFileSync(process.execPath, ["--input-type=module"], options));
  for (const seed of seeds) assert.deepEqual((await simulate(await scenarioOf(seed))).log, logs[seed], `seed ${seed}`);
  assert.notDeepEqual((await simulate({ ...(await scenarioOf(1)), seed: 2 })).log, logs[1]);
});

test("the operator follows the advice for a lost node", async () => {
  const steps = [{ fault: "power loss", host: "a", seconds: 120, wait: 40 }, { do: "follow the advice" }] as const;
  const { log, violations } = await simulate({ seed: 1, stack: { a: { mount: "volume" } }, steps });
  assert.deepEqual(violations, []);
  assert.match(log.join("\n"), /--lost.*follows the advice.*container app_a\S+ on \w+: start.*power loss is over/s);
});

test("invariants use none of the product's code", () => {
  const files = globSync(`${import.meta.dirname}/invariants/**/*.ts`);
  assert.ok(files.length > 0);
  for (const file of files) assert.doesNotMatch(readFileSync(file, "utf8"), /from ".*\/src\//, file);
});

test("each guarantee of the model has an invariant of its name", () => {
  const page = readFileSync(`${import.meta.dirname}/../../docs/internals/slots.md`, "utf8");
  const section = page.split("\n## ").find((one) => one.startsWith("Guarantees")) ?? "";
  const titles = [...section.matchAll(/^\d+\. (.*?)\./gm)].map(([, title = ""]) => title);
  const names = Object.keys(invariants).map((name) => name.toLowerCase());
  assert.ok(titles.length > 0);
  assert.deepEqual(
    titles.filter((title) => !names.includes(title.toLowerCase().replace(/\W/g, ""))),
    [],
  );
});
