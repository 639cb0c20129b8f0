/** The stored service of an hourly job: one run succeeded, one failed, and the third has outlasted a tick and a deploy. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { containerOf } from "../../src/swarm/specs/image-pin.ts";
import { asRun } from "../../src/swarm/manager/deciding/jobs/record.ts";
import { jobView } from "../../src/swarm/manager/deciding/jobs/status.ts";
import { decodeObject } from "../../src/swarm/store/objects.ts";

test("a stored job keeps its runs and its ticks", () => {
  const service = decodeObject("service", readFileSync(new URL("fixtures/scheduled-job-1.pb", import.meta.url)), 1n);
  const { succeededAt, last, active, skipped, nextRunAt } = jobView(service, { tasks: [], nodes: [], moves: [] });
  const times = [
    service.jobRuns?.ticks?.taken[0]?.firstMs,
    succeededAt,
    last?.scheduledAt,
    active?.scheduledAt,
    skipped?.at,
    nextRunAt,
  ];
  assert.deepEqual(
    times.map((at = 0) => new Date(at).toISOString().slice(11, 16)),
    ["23:00", "23:13", "00:00", "01:00", "02:00", "03:00"],
  );
  assert.deepEqual([last?.state, last?.exitCode], ["failed", 7]);
  assert.deepEqual(
    [asRun(service), service].map(({ spec }) => containerOf(spec?.task)?.image),
    ["busybox", "v2"],
  );
});
