import { test } from "node:test";
import { seedRange } from "../support/long-form.ts";
import { checkComparison } from "./compare.ts";
import { DEFAULT_COMPARISONS } from "./default-seeds.ts";

test("the task history decides nothing, and the rules of a rollout cost no working replica", async () => {
  for (const seed of seedRange(DEFAULT_COMPARISONS, 300)) await checkComparison(seed);
});
