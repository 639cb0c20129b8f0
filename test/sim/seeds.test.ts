import { test } from "node:test";
import { seedRange } from "../support/long-form.ts";
import { DEFAULT_SEEDS } from "./default-seeds.ts";
import { checkSeed } from "./explore.ts";

test("generated scenarios keep every invariant", async () => {
  for (const seed of seedRange(DEFAULT_SEEDS, DEFAULT_SEEDS)) await checkSeed(seed);
});
