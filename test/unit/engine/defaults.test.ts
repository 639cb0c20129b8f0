/** The daemon's defaults for containers and networks. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { Semaphore } from "../../../src/base/async.ts";
import { containerDefaults, networkWithDefaults } from "../../../src/engine/defaults.ts";
import { logWithDefaults } from "../../../src/engine/logs/drivers.ts";
import { networkCreate } from "../../../src/engine/request-schemas.ts";
import { request, testHost } from "./fakes.ts";

test("default log options apply to their own driver; cache options apply to every forwarding driver", () => {
  const defaults = { ...containerDefaults, log: { Type: "syslog", Config: { tag: "t", "cache-max-size": "1m" } } };
  const of = (Type: string, Config = {}) => logWithDefaults({ Type, Config }, defaults);
  assert.deepEqual(of(""), defaults.log);
  assert.deepEqual(of("", { tag: "own" }).Config, { tag: "own", "cache-max-size": "1m" });
  assert.deepEqual(of("gelf").Config, { "cache-max-size": "1m" });
  assert.deepEqual(of("json-file"), { Type: "json-file", Config: {} });
});

test("a new container's log is limited, unless it or the daemon sets max-size or max-file", async () => {
  const limitOf = async (LogConfig: object, Config = {}) => {
    await using host = await testHost({ defaults: { ...containerDefaults, log: { Type: "json-file", Config } } });
    const { Id } = await host.engine.containers.create(request({ host: { LogConfig } }));
    await host.restart();
    return { ...host.engine.context.registry.get(Id).record.hostConfig.LogConfig.Config };
  };
  const limit = { "max-file": "5", "max-size": "20m" };
  assert.deepEqual(await limitOf({}), limit);
  assert.deepEqual(await limitOf({ Type: "json-file", Config: { tag: "t" } }), { ...limit, tag: "t" });
  for (const own of [{ "max-size": "1g" }, { "max-file": "1" }]) {
    assert.deepEqual(await limitOf({ Config: own }), own);
    assert.deepEqual(await limitOf({}, own), own);
  }
  for (const Type of ["local", "none"]) assert.deepEqual(await limitOf({ Type }), {});
});

test("default network options, including the two that enable IPv4 and IPv6", () => {
  const options = { "com.docker.network.driver.mtu": "1400", "com.docker.network.enable_ipv6": "true" };
  const defaults = { ...containerDefaults, networkOptions: { bridge: options } };
  const asked = (more: object) => networkCreate({ Name: "n", ...more }, "");
  const made = networkWithDefaults(asked({ Options: { a: "b" } }), "bridge", defaults);
  assert.deepEqual(made.Options, { ...options, a: "b" });
  assert.equal(made.EnableIPv6, true);
  const overridden = networkWithDefaults(asked({ EnableIPv6: false }), "bridge", defaults);
  assert.deepEqual([overridden.EnableIPv6, overridden.Options], [false, { "com.docker.network.driver.mtu": "1400" }]);
  const own = (value: string) =>
    networkWithDefaults(asked({ Options: { "com.docker.network.enable_ipv6": value } }), "bridge", containerDefaults);
  assert.equal(own("1").EnableIPv6, true);
  assert.throws(() => own("yes"), /driver-opt "com.docker.network.enable_ipv6" is not a valid bool/);
  const configured = asked({ ConfigFrom: { Network: "c" } });
  assert.equal(networkWithDefaults(configured, "bridge", defaults), configured);
  assert.equal(networkWithDefaults(configured, "overlay", defaults), configured);
});

test("slots limit concurrency in FIFO order, and a new limit applies from the next release", async () => {
  let limit = 2;
  const slots = new Semaphore(() => limit);
  const ends = Array.from({ length: 5 }, () => Promise.withResolvers<void>());
  const begun: number[] = [];
  const jobs = ends.map(({ promise }, index) =>
    slots.run(() => {
      begun.push(index);
      return promise;
    }),
  );
  await turn();
  assert.deepEqual(begun, [0, 1]);
  ends[1]?.resolve();
  await turn();
  assert.deepEqual(begun, [0, 1, 2]);
  limit = 4;
  ends[0]?.reject(new Error("broken"));
  await assert.rejects(jobs[0] ?? Promise.resolve(), /broken/);
  await turn();
  assert.deepEqual(begun, [0, 1, 2, 3, 4]);
  for (const { resolve } of ends) resolve();
  await Promise.allSettled(jobs);
});
