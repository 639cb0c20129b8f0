/** The logs of removed tasks that an earlier version retained can be read. */
import assert from "node:assert/strict";
import { cpSync, mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { LogSubscriptionOptionsSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import { nullLogger } from "../../src/base/log.ts";
import { DeferredCleanup } from "../../src/engine/deferred-cleanup.ts";
import { RetainedLogs } from "../../src/engine/logs/retained-logs.ts";
import { removedTaskLogs } from "../../src/engine/swarm/removed-task-logs.ts";
import { VirtualClock } from "../support/virtual-clock.ts";
import { FIXTURES } from "./fixture.ts";

test("a retained log is read with its task", async () => {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-compat-"));
  cpSync(join(FIXTURES, "retained-log-1"), dir.path, { recursive: true });
  const clock = new VirtualClock(1_700_000_200_000);
  await using store = new RetainedLogs(dir.path, clock, nullLogger, new DeferredCleanup(clock, nullLogger));
  await store.settled();
  const options = create(LogSubscriptionOptionsSchema);
  const [sequence = []] = await removedTaskLogs(store).read("service1", options, new AbortController().signal);
  const lines = (await Array.fromAsync(sequence)).flatMap(({ slot, taskId, lines }) =>
    lines.map(({ attrs, data }) => `${slot} ${taskId} ${attrs?.[0]?.value} ${data}`),
  );
  assert.deepEqual(lines, ["2 task1 shop first\n", "2 task1 shop second\n"]);
});
