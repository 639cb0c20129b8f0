/** `skein old-copy` and the doctor's finding, on a manager and a worker. The copies come from restores that the test directs. */
import assert from "node:assert/strict";
import { existsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { run } from "../../src/lab/process.ts";
import { remoteTransfers } from "../../src/swarm/volumes/remote-transfers.ts";
import type { OldCopyList } from "../../src/swarm/volumes/transfers.ts";
import { killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { HANG_TIMEOUT_MS } from "../support/wait.ts";

const cli = new URL("../../bin/skein", import.meta.url).pathname;

test("a manager lists, reports and deletes the old copies of all nodes", async () => {
  await using lab = await TestLab.up("oldcopy", "10.161.201.0/24", { hosts: 2 });
  await lab.swarm();
  const skein = (host: string, ...args: string[]) =>
    run([cli, ...args, "-H", `unix://${lab.host(host).socket}`], { timeoutMs: HANG_TIMEOUT_MS });
  const list = async (host: string): Promise<OldCopyList> =>
    JSON.parse((await skein(host, "old-copy", "ls", "--json")).stdout);
  const restore = async (host: string, id: string) => {
    await lab.ok(host, "volume", "create", "data");
    const path = await lab.ok(host, "volume", "inspect", "-f", "{{.Mountpoint}}", "data");
    writeFileSync(join(path, "rows"), Buffer.alloc(3 << 20, 1));
    const node = remoteTransfers({ kind: "unix", path: lab.host(host).socket });
    const ref = { id, volumes: ["data"] };
    await node.prepare({ ...ref, sourceNodeId: await lab.ok(host, "info", "-f", "{{.Swarm.NodeID}}"), labels: {} });
    await node.seal(ref);
    await node.end({ ...ref, outcome: "committed", role: "target", movedTo: host });
  };
  await restore("worker-1", "first");
  await restore("manager", "second");
  await lab.ok("worker-1", "system", "prune", "-f", "--volumes");

  const { copies } = await list("manager");
  assert.deepEqual(
    copies.map(({ id, node, bytes }) => `${id} ${node} ${bytes >> 20}`),
    ["first worker-1 3", "second manager 3"],
  );
  const local = await list("worker-1");
  assert.deepEqual([local.scope, local.copies.map(({ id }) => id)], ["node", ["first"]]);
  assert.match((await skein("worker-1", "doctor")).stdout, /it keeps 1 old volume copy \(3(\.\d+)? MiB\)/);

  const path = copies[0]?.path ?? "";
  await lab.ok("worker-1", "run", "-d", "--name", "reader", "-v", `${path}:/old:ro`, "skein/box", "sleep", "1000");
  assert.equal(await lab.ok("worker-1", "exec", "reader", "ls", "/old"), "rows");
  assert.match((await skein("manager", "old-copy", "rm", "first")).stderr, /is in use by container/);
  await lab.ok("worker-1", "rm", "-f", "reader");
  assert.match(
    (await skein("manager", "old-copy", "rm", "fir")).stdout,
    /^deleted the old copy of data on worker-1: 3/,
  );
  assert.equal(existsSync(path), false);

  await killDaemon(lab, "worker-1");
  const { code, stdout, stderr } = await skein("manager", "old-copy", "ls");
  assert.match(stdout, /^ID +VOLUME .*\nsecond +data +manager .* \(restored\) .*\n$/);
  assert.match(stderr, /worker-1 was not asked/);
  assert.equal(code, 1);
});
