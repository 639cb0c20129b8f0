/** Each seed is a test of its own, so that one failure does not hide the results of the later seeds. */
import { randomInt } from "node:crypto";
import { test } from "node:test";
import { checkSeed } from "../sim/explore.ts";
import { flags } from "../support/flags.ts";
import { roundCount } from "../support/long-form.ts";

const first = flags.seed ?? randomInt(2 ** 30);
const count = roundCount(1_000, 10_000);

for (let seed = first; seed < first + count; seed++)
  test(`the scenario of seed ${seed} keeps every invariant`, () => checkSeed(seed));
