/** Host shutdown and reboot: how containers are stopped, and which ones run afterwards. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { request, settle, testHost } from "../../fakes.ts";

const SIGINT = 2;
const SIGTERM = 15;

test("each container gets its own stop signal, starts are refused, and restart policies apply after the boot", async () => {
  await using host = await testHost();
  const { engine, runtime } = host;
  // They exit with 0, which on-failure would normally not restart.
  runtime.onSignal = (process) => process.end(0);
  const started = async (name: string, policy: string, config: object = {}) => {
    const restart = { RestartPolicy: { Name: policy, MaximumRetryCount: 0 } };
    const { Id } = await engine.containers.create(request({ name, config, host: restart }));
    await engine.containers.start(Id);
    return Id;
  };
  const database = await started("database", "on-failure", { StopSignal: "SIGINT" });
  const always = await started("always", "always");
  const once = await started("once", "no");
  const stopped = await started("stopped", "unless-stopped");
  await engine.containers.stop("stopped");
  runtime.signals.length = 0;

  await engine.powerOff();
  assert.deepEqual(
    runtime.signals.toSorted((a, b) => a.signal - b.signal),
    [
      { id: database, signal: SIGINT },
      { id: always, signal: SIGTERM },
      { id: once, signal: SIGTERM },
    ],
  );
  await assert.rejects(engine.containers.start(stopped), /this host is going down/);
  await host.clock.advanceAsync(120_000);
  for (const name of ["database", "always", "once"]) assert.equal(engine.containers.state(name).status, "exited");

  runtime.processes.clear();
  await host.restart();
  await host.clock.advanceAsync(1);
  await settle();
  const states = ["database", "always", "once", "stopped"].map((name) => host.engine.containers.state(name).status);
  assert.deepEqual(states, ["running", "running", "exited", "exited"]);
});
