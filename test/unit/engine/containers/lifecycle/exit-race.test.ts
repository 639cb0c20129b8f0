/**
 * An exited container counts as running until it has left its networks. These tests run other operations in that
 * window.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { notFound } from "../../../../../src/base/errors.ts";
import { execConfig } from "../../../../../src/engine/request-schemas.ts";
import { eventually } from "../../../../support/wait.ts";
import { request, type TestHost, testHost } from "../../fakes.ts";

async function running(host: TestHost, fields: Parameters<typeof request>[0]) {
  const { Id: id } = await host.engine.containers.create(request(fields));
  await host.engine.containers.start(id);
  return { id, end: () => host.runtime.processes.get(id)?.end(0) };
}

/** Makes the container exit, and blocks its exit handling after the sandbox is removed until the result is disposed. */
async function ending({ network }: TestHost, container: { id: string; end(): void }): Promise<Disposable> {
  const [gone, left] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const { removeSandbox } = network;
  network.removeSandbox = async (id) => {
    await removeSandbox(id);
    if (id !== container.id) return;
    gone.resolve();
    await left.promise;
  };
  container.end();
  await gone.promise;
  return { [Symbol.dispose]: left.resolve };
}

test("joining its network is rejected and never falls back to the host network", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const vpn = await running(host, { name: "vpn" });
  const { Id } = await containers.create(request({ host: { NetworkMode: "container:vpn" } }));
  using _ = await ending(host, vpn);
  const message = `cannot join network of a non running container: ${vpn.id}`;
  await assert.rejects(containers.start(Id), { code: "conflict", message });
  assert.equal(host.runtime.processes.has(Id), false);
});

for (const [mode, what] of Object.entries({ NetworkMode: "network", PidMode: "PID namespace", IpcMode: "IPC" })) {
  test(`joining its ${what} as it exits reports the exit, not the runtime's error`, async () => {
    await using host = await testHost();
    const { containers } = host.engine;
    const donor = await running(host, { name: "donor", host: { IpcMode: "shareable" } });
    const { Id } = await containers.create(request({ host: { [mode]: "container:donor" } }));
    host.runtime.start = async () => {
      donor.end();
      throw new Error("OCI runtime create failed: no such file or directory");
    };
    const message = `cannot join ${what} of a non running container: ${donor.id}`;
    await assert.rejects(containers.start(Id), { code: "conflict", message });
  });
}

test("a container that it links to can start", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  await running(host, { name: "db" });
  using _ = await ending(host, await running(host, { host: { Links: ["db"] } }));
  await containers.restart("db", {});
  assert.equal(containers.state("db").status, "running");
});

test("an exec in it fails with not running", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const box = await running(host, {});
  const { Id } = await containers.execCreate(box.id, execConfig({ Cmd: ["true"] }, ""));
  host.runtime.exec = async () => {
    box.end();
    throw notFound(`task ${box.id} not found`);
  };
  const started = containers.execStart(Id, { detach: true, tty: false });
  await assert.rejects(started, { code: "conflict", message: `container ${box.id} is not running` });
});

test("a kill waits for the last output however long it takes, and fails only if the process does not exit", async () => {
  await using host = await testHost();
  const [flood, stuck] = [await running(host, {}), await running(host, {})];
  host.runtime.onSignal = () => {};
  const killed = host.engine.containers.kill(flood.id);
  await eventually("it is signalled", () => host.runtime.signals.length === 1);
  host.runtime.processes.get(flood.id)?.exitUndrained(137);
  let failure = "";
  host.engine.containers.kill(stuck.id).catch((error) => {
    failure = String(error);
  });
  await eventually("the later kill has failed", async () => {
    await host.clock.advance(60_000);
    return failure !== "";
  });
  assert.match(failure, /did not receive an exit event/);
  await host.clock.advance(60_000);
  flood.end();
  await killed;
});
