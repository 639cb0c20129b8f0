import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { ruleMutations } from "../sim/rule-mutations.ts";

test("a default seed notices the break of each clause of the rules of a rollout", () => {
  const script = `${import.meta.dirname}/../sim/mutate.ts`;
  const { status, stdout, stderr } = spawnSync(process.execPath, [script, "--rules"], { encoding: "utf8" });
  assert.equal(status, 0, stdout + stderr);
  assert.match(stdout, new RegExp(`found ${ruleMutations.length} of `));
});
