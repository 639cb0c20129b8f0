/** Findings about causes that the engine knows without a failed task. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { request, testHost } from "../../engine/fakes.ts";

test("a killed child gives the flag, one event for each kill, and a finding while the container runs", async () => {
  await using host = await testHost();
  const { containers, context } = host.engine;
  await containers.create(request({ name: "web" }));
  await containers.start("web");
  const container = context.registry.get("web");
  const process = host.runtime.processes.get(container.id) ?? assert.fail("no process");
  const findings = async () => (await host.diagnostics.findings()).filter(({ code }) => code === "host-memory");
  assert.deepEqual(await findings(), []);

  const eventsBefore = context.counters.events;
  process.killChild();
  const [first] = await findings();
  process.killChild();
  const [second] = await findings();
  assert.equal(second?.what, "a process in web was killed: out of memory (no limit, kills since its start: 2)");
  assert.deepEqual([second.id, container.status().oomKilled], [first?.id, true]);

  const { exit } = containers.wait("web", "not-running", new AbortController().signal);
  process.end(1, true);
  await exit;
  assert.deepEqual([await findings(), container.status().oomKilled], [[], true]);
  assert.equal(context.counters.events - eventsBefore, 3, "two kills and the exit");
});
