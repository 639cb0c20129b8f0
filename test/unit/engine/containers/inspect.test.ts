/** Values of `inspect` that the comparison with Docker (`test/parity/containers`) depends on. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { taskAttachments } from "../../../../src/engine/swarm/attachments.ts";
import { makeTask } from "../swarm/host.ts";
import { request, testHost } from "../fakes.ts";

test("the paths of the files in /etc are those that the container has mounted", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const paths = async (name: string, hostConfig: object) => {
    await containers.create(request({ name, host: hostConfig }));
    const { HostsPath, HostnamePath, ResolvConfPath } = await containers.inspect(name);
    return [HostsPath, HostnamePath, ResolvConfPath];
  };
  const [, ...others] = await paths("owner", {});
  const joined = await paths("joined", { NetworkMode: "container:owner", Binds: ["/etc/passwd:/etc/hosts"] });
  assert.deepEqual(joined, ["/etc/passwd", ...others]);
});

test("an inherited volume has no mode of its own", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  await containers.create(request({ name: "owner", host: { Binds: ["data:/data"] } }));
  await containers.create(request({ name: "heir", host: { VolumesFrom: ["owner:ro"] } }));
  assert.match(JSON.stringify((await containers.inspect("heir")).Mounts), /"Mode":"","RW":false/);
});

test("a task shows its assigned address as requested, and the default isolation", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const attachments = taskAttachments(makeTask(), new Map()).slice(0, 1);
  const { Id } = await containers.create({ ...request(), task: { attachments, files: [] } });
  const shown = JSON.stringify(await containers.inspect(Id));
  assert.match(shown, /"net1":\{"IPAMConfig":\{"IPv4Address":"10\.0\.1\.5"\}/);
  assert.match(shown, /"Isolation":"default"/);
});
