/** Limits as systemd properties, at a scope's creation and in updates. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  scopeAnnotations,
  scopeAssignments,
  scopeCpus,
  scopeSwap,
} from "../../../../src/runtime/spec/systemd-scope.ts";
import type { Resources } from "../../../../src/runtime/types.ts";

const MB = 2 ** 20;
const INFINITY = "18446744073709551615";
const cases: readonly [Resources, Readonly<Record<string, string>>, readonly string[]][] = [
  [{}, { TasksMax: INFINITY }, ["TasksMax=infinity"]],
  [
    { memory: 64 * MB, memoryReservation: 32 * MB, pidsLimit: 50 },
    { TasksMax: "50", MemoryMax: "67108864", MemorySwapMax: "67108864", MemoryLow: "33554432" },
    ["TasksMax=50", "MemoryMax=67108864", "MemorySwapMax=67108864", "MemoryLow=33554432"],
  ],
  [
    { memory: 64 * MB, memorySwap: -1, pidsLimit: -1 },
    { TasksMax: INFINITY, MemoryMax: "67108864", MemorySwapMax: INFINITY },
    ["TasksMax=infinity", "MemoryMax=67108864", "MemorySwapMax=infinity"],
  ],
  [
    { nanoCpus: 1_500_000_000, blkioWeight: 500 },
    { TasksMax: INFINITY, CPUQuotaPerSecUSec: "1500000", CPUQuotaPeriodUSec: "100000", IOWeight: "4950" },
    ["TasksMax=infinity", "CPUQuota=150%", "CPUQuotaPeriodSec=100000us", "IOWeight=4950"],
  ],
  // The quota is rounded up.
  [
    { cpuQuota: 3333, cpuPeriod: 20_000 },
    { TasksMax: INFINITY, CPUQuotaPerSecUSec: "170000", CPUQuotaPeriodUSec: "20000" },
    ["TasksMax=infinity", "CPUQuota=17%", "CPUQuotaPeriodSec=20000us"],
  ],
];

for (const [resources, properties, assignments] of cases) {
  test(JSON.stringify(resources), () => {
    const told = Object.entries(properties).map(([name, value]) => [`org.systemd.property.${name}`, `uint64 ${value}`]);
    assert.deepEqual(scopeAnnotations(resources, true), Object.fromEntries(told));
    assert.deepEqual(scopeAssignments(resources, true), assignments);
  });
}

test("cpusets are passed as lists; cgroup v1 has fewer properties, with other names", () => {
  const resources: Resources = { cpusetCpus: "0-1,3", cpusetMems: "0", memory: 64 * MB };
  assert.deepEqual(scopeCpus(resources, true), ["AllowedCPUs=0-1,3", "AllowedMemoryNodes=0"]);
  assert.deepEqual(scopeAssignments(resources, false), ["TasksMax=infinity", "MemoryLimit=67108864"]);
});

test("the swap limit that crun gets wrong is set again, without the memory", () => {
  const swap = (memorySwap: number) => scopeSwap({ memory: 64 * MB, memorySwap }, true);
  assert.deepEqual([swap(0), swap(64 * MB), swap(-1)], [["MemorySwapMax=67108864"], ["MemorySwapMax=0"], []]);
  assert.deepEqual([scopeSwap({}, true), scopeSwap({ memory: MB }, false)], [[], []]);
});
