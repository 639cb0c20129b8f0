import assert from "node:assert/strict";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { Status } from "#proto/containerd/v1/types/task_pb.js";
import { nullLogger } from "../../../src/base/log.ts";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { bindMount, mountPointsIn } from "../../../src/kernel/mounts/mount.ts";
import { connectContainerd } from "../../../src/runtime/containerd/client.ts";
import { diskSpaceAt } from "../../../src/runtime/images/disk-space.ts";
import { startRuntime } from "../../../src/runtime/runtime.ts";
import { processAny, readRecord } from "../../../src/runtime/tasks/encode.ts";
import { unmountRootfs } from "../../../src/runtime/tasks/crash-cleanup.ts";
import { makeFifos } from "../../../src/runtime/tasks/stdio.ts";
import { withoutReleasePrograms } from "../../support/programs.ts";
import { eventually } from "../../support/wait.ts";
import { bench } from "../../unit/runtime/support.ts";

test("layers that a killed daemon left mounted are unmounted with their submounts, without data loss", () => {
  const dir = mkdtempSync(join(tmpdir(), "rootfs-"));
  try {
    for (const path of ["layer/data", "volume", "rootfs/id"]) mkdirSync(join(dir, path), { recursive: true });
    writeFileSync(join(dir, "volume/file"), "kept");
    // A layer may lie on the file system of the run directory, and be mounted more than once.
    for (let times = 0; times < 2; times++) bindMount(join(dir, "layer"), join(dir, "rootfs/id"));
    bindMount(join(dir, "volume"), join(dir, "rootfs/id/data"));
    writeFileSync(join(dir, "rootfs/file"), "");
    assert.deepEqual(
      unmountRootfs(join(dir, "rootfs")).map(({ path }) => path),
      [join(dir, "rootfs/file")],
    );
    assert.deepEqual(mountPointsIn(dir), []);
    assert.deepEqual(readdirSync(join(dir, "rootfs")), ["file"]);
    assert.deepEqual([readdirSync(join(dir, "layer")), readdirSync(join(dir, "volume"))], [["data"], ["file"]]);
  } finally {
    removeTree(dir);
  }
});

test("a container is adopted although its shim is blocked on the FIFOs of a dead daemon's exec", async () => {
  // The shim of containerd 2 does not block.
  using _older = withoutReleasePrograms();
  await using b = await bench();
  const { pid } = await b.runtime.start(b.spec("busy", ["sleep", "100"]));
  const dir = `${b.dir}/run/io/busy-exec/cut`;
  {
    // Acts as the dead daemon: these FIFOs have no reader.
    const containerd = connectContainerd(`${b.dir}/run/containerd/containerd.sock`, "skein", diskSpaceAt(b.dir));
    const { containers, tasks } = containerd;
    const record = readRecord((await containers.get({ id: "busy" }, containerd.call())).container?.spec);
    assert.ok(record);
    const spec = processAny({ ...record.process, args: ["sh", "-c", "echo said"] });
    const fifos = makeFifos(dir, { stdin: false, tty: false });
    await tasks.exec({ containerId: "busy", execId: "cut", ...fifos, spec }, containerd.call());
    const death = new AbortController();
    const started = tasks.start({ containerId: "busy", execId: "cut" }, containerd.call({ signal: death.signal }));
    const cut = assert.rejects(started);
    await eventually("the shim is stuck", async () => {
      const { process } = await tasks.get({ containerId: "busy" }, containerd.call());
      return process?.status === Status.UNKNOWN;
    });
    death.abort();
    await cut;
    containerd.close();
  }
  const address = `${b.dir}/run/containerd/containerd.sock`;
  const options = { root: `${b.dir}/root`, run: `${b.dir}/run`, cgroupParent: b.cgroupParent, address };
  await using again = await startRuntime(options, nullLogger);
  assert.deepEqual(await again.list(), [
    { id: "busy", running: true, paused: false, unresponsive: false, task: true, pid },
  ]);
  assert.equal((await again.adopt("busy"))?.pid, pid);
  await eventually("the exec has exited and is cleaned up", async () => !existsSync(dir));
});
