/** Findings and notes about causes that the engine knows without a failed task. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSchema, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { sharedNameNotes } from "../../../src/diagnostics/doctor/shared-names.ts";
import { request, testHost } from "../engine/fakes.ts";

test("a killed child gives the flag, one event for each kill, and a finding while the container runs", async () => {
  await using host = await testHost();
  const { containers, context } = host.engine;
  await containers.create(request({ name: "web" }));
  await containers.start("web");
  const container = context.registry.get("web");
  const process = host.runtime.processes.get(container.id) ?? assert.fail("no process");
  const findings = async () => (await host.diagnostics.findings()).filter(({ code }) => code === "container-memory");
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

test("a name is noted only if different stacks have it on the same network", () => {
  const service = (stack: string, alias: string, target: string, name = `${stack}_${alias}`) =>
    create(ServiceSchema, {
      spec: {
        annotations: { name, labels: stack ? { "com.docker.stack.namespace": stack } : {} },
        task: { networks: [{ target, aliases: [alias] }] },
      },
    });
  const networks = [
    create(NetworkSchema, { id: "n1", spec: { annotations: { name: "proxy" } } }),
    create(NetworkSchema, { id: "n3", spec: { annotations: { labels: { "skein.https.network": "true" } } } }),
  ];
  const notes = (...services: ReturnType<typeof service>[]) => sharedNameNotes({ services, networks }).join();
  assert.match(notes(service("a", "db", "n1"), service("b", "DB", "n1")), /`db` on network proxy: a_db, b_DB\./);
  assert.equal(notes(service("a", "db", "n1"), service("b", "db", "n2")), "");
  assert.equal(notes(service("a", "web", "n3"), service("b", "web", "n3")), "");
  assert.equal(notes(service("a", "db", "n1"), service("a", "db", "n1", "a_replica")), "");
});
