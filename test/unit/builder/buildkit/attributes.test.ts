import assert from "node:assert/strict";
import { test } from "node:test";
import { frontendOptions } from "../../../../src/builder/buildkit/attributes.ts";
import { builtinArgs } from "../../../../src/builder/builtin-args.ts";

test("BuildKit's memory and CPU limits apply to the steps", () => {
  const attributes = {
    memory: "1000",
    memswap: "-1",
    cpushares: "2",
    cpuperiod: "3",
    cpuquota: "4",
    cpusetcpus: "0-1",
    cpusetmems: "0",
  };
  assert.deepEqual(frontendOptions(attributes).limits, {
    memory: 1000,
    memorySwap: -1,
    cpuShares: 2,
    cpuPeriod: 3,
    cpuQuota: 4,
    cpusetCpus: "0-1",
    cpusetMems: "0",
  });
  for (const memory of ["-1", "0", "1g"]) assert.throws(() => frontendOptions({ memory }), /invalid memory value/);
});

test("SOURCE_DATE_EPOCH=context is refused by name", () => {
  assert.throws(
    () => builtinArgs({ buildArgs: new Map([["SOURCE_DATE_EPOCH", "context"]]) }),
    /does not support SOURCE_DATE_EPOCH=context/,
  );
});
