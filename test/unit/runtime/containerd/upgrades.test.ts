import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../src/base/log.ts";
import { Upgrades } from "../../../../src/runtime/containerd/upgrades.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

/** A binary is named by its version; one whose name is in `broken` does not run. */
function host(version: string) {
  const clock = new VirtualClock();
  const state = { installed: version as string | undefined, running: version, restarts: 0, broken: new Set<unknown>() };
  const upgrades = new Upgrades({
    running: () => ({ binary: state.running, version: state.running }),
    installed: () => state.installed,
    installedVersion: async () =>
      state.broken.has(state.installed)
        ? assert.fail("exec format error")
        : `containerd github.com/containerd/containerd/v2 ${state.installed} abc`,
    restart: async () => {
      state.restarts++;
      state.running = state.installed ?? "";
    },
    clock,
    log: nullLogger,
  });
  const install = async (binary: string | undefined, ms = 60_000) => {
    state.installed = binary;
    await clock.advanceAsync(ms);
    return [state.running, state.restarts];
  };
  return { state, install, upgrades, [Symbol.dispose]: () => upgrades[Symbol.dispose]() };
}

test("containerd is restarted once, when its binary has stopped changing", async () => {
  using h = host("1.6.20~ds1");
  assert.equal(h.upgrades.check(), undefined);
  for (let part = 0; part < 20; part++) assert.deepEqual(await h.install(`2.0.${part}`, 500), ["1.6.20~ds1", 0]);
  assert.deepEqual(await h.install("v2.1.0"), ["v2.1.0", 1]);
  assert.deepEqual(await h.install("v2.0.5"), ["v2.0.5", 2]);
});

test("it keeps running when the binary is missing, does not run, or has an older major version", async () => {
  using h = host("v2.1.0");
  assert.deepEqual(await h.install(undefined), ["v2.1.0", 0]);
  assert.deepEqual(await h.install("1.7.24"), ["v2.1.0", 0]);
  assert.equal(h.upgrades.check(), undefined, "containers start without waiting");
  h.state.broken.add("v2.2.0");
  assert.deepEqual(await h.install("v2.2.0"), ["v2.1.0", 0]);
  h.state.broken.clear();
  assert.deepEqual(await h.install("v2.2.0"), ["v2.2.0", 1]);
});
