import assert from "node:assert/strict";
import { test } from "node:test";
import { request, settle, testHost } from "../fakes.ts";

/** A host whose container has reached the runtime, which does not respond until `gate` settles. */
async function launching() {
  const host = await testHost();
  const [gate, reached] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const start = host.runtime.start.bind(host.runtime);
  host.runtime.start = async (spec) => {
    reached.resolve();
    await gate.promise;
    return await start(spec);
  };
  const { containers } = host.engine;
  const { Id } = await containers.create(request());
  const started = containers.start(Id).catch(() => {});
  await reached.promise;
  const state = containers.inspect(Id).then(({ State }) => JSON.stringify(State));
  await settle();
  return { host, gate, started, state, [Symbol.asyncDispose]: () => host[Symbol.asyncDispose]() };
}

test("inspect waits for a start that has reached the runtime", async () => {
  await using run = await launching();
  run.gate.resolve();
  assert.match(await run.state, /"Status":"running"/);
  await run.started;
});

test("inspect reports the failure of that start", async () => {
  await using run = await launching();
  run.gate.reject(new Error("no such file"));
  assert.match(await run.state, /"Error":"no such file"/);
  await run.started;
});

test("inspect responds although the runtime hangs", async () => {
  await using run = await launching();
  await run.host.clock.advance(5_000);
  assert.match(await run.state, /"Status":"created"/);
  run.gate.resolve();
  await run.started;
});
