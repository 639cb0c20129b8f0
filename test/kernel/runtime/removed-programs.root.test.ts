/** The host's containerd and runc are removed while containers run. */
import assert from "node:assert/strict";
import { copyFileSync, mkdirSync, mkdtempDisposableSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { processRef } from "../../../src/base/process/process.ts";
import { bundledDir, programVersion } from "../../../src/base/process/programs.ts";
import { startRuntime } from "../../../src/runtime/runtime.ts";
import { SHIM_PROGRAM, shims } from "../../../src/runtime/tasks/shims.ts";
import type { Runtime } from "../../../src/runtime/types.ts";
import { eventually } from "../../support/wait.ts";
import { type Bench, bench, collect, output } from "../../unit/runtime/support.ts";

const real = bundledDir();
const names = ["containerd", SHIM_PROGRAM, "runc"];

/** A host that has the real programs, and a release whose programs claim to be old. */
function programs() {
  const dir = mkdtempDisposableSync(join(tmpdir(), "removed-"));
  const [host, release] = [join(dir.path, "host"), join(dir.path, "release")];
  for (const each of [host, release]) mkdirSync(each);
  for (const name of names) {
    copyFileSync(join(real, name), join(host, name));
    writeFileSync(join(release, name), `#!/bin/sh\necho ${name} version 0.1.0\n`, { mode: 0o755 });
  }
  // The machine's own containerd and runc must not be found.
  const tools = join(dir.path, "tools");
  mkdirSync(tools);
  for (const name of ["ldd", "tail", "sleep", "sh", "tar", "unshare", "mount", "umount"])
    symlinkSync(`/usr/bin/${name}`, join(tools, name));
  const { PATH } = process.env;
  Object.assign(process.env, { PATH: `${host}:${tools}`, SKEIN_PROGRAMS: release });
  return {
    /** The host's programs run in place, as in an npm installation. */
    unbundle: () => rmSync(release, { recursive: true }),
    remove: () => rmSync(host, { recursive: true }),
    bundle: (from = real) => Object.assign(process.env, { SKEIN_PROGRAMS: from }),
    release,
    [Symbol.dispose]() {
      process.env.PATH = PATH;
      delete process.env.SKEIN_PROGRAMS;
      dir.remove();
    },
  };
}

const nextDaemon = (b: Bench) =>
  startRuntime({ root: `${b.dir}/root`, run: `${b.dir}/run`, cgroupParent: b.cgroupParent }, nullLogger);

async function startServer(b: Bench, id: string, onTerm = "sleep 0.3; exit 7") {
  const started = await b.runtime.start(
    b.spec(id, ["sh", "-c", `trap '${onTerm}' TERM; echo up; while :; do sleep 0.1; done`]),
  );
  const said = collect(started);
  await eventually("it handles signals", () => said.text().includes("up"));
  return started;
}

async function assertStartsAgain(runtime: Runtime, b: Bench, id: string): Promise<void> {
  assert.equal((await output(await runtime.start(b.spec(id, ["echo", "again"])))).out, "again\n");
  await runtime.remove(id);
}

test("private copies keep containers running and manageable, also for the next daemon", async () => {
  using host = programs();
  await using b = await bench();
  const { pid } = await startServer(b, "db");
  host.remove();
  await b.stop();
  await using next = await nextDaemon(b);
  const { containerd, runtimeVersion } = await next.version();
  assert.ok(containerd.includes(programVersion(join(real, "containerd"))), containerd);
  assert.ok(runtimeVersion.includes(programVersion(join(real, "runc"))), runtimeVersion);
  const adopted = await next.adopt("db");
  assert.equal(adopted?.pid, pid);
  await next.kill("db", 15);
  assert.equal((await output(adopted)).code, 7);
  await assertStartsAgain(next, b, "db");
});

test("a container whose task the next containerd has lost is stopped before it counts as exited", async () => {
  using host = programs();
  host.unbundle();
  await using b = await bench();
  const { pid } = await startServer(b, "db");
  await b.runtime.pause("db");
  await b.stop();
  host.remove();
  host.bundle();
  await using next = await nextDaemon(b);
  assert.ok(processRef(pid));
  assert.equal(await next.adopt("db"), undefined);
  assert.equal(processRef(pid), undefined);
  await assertStartsAgain(next, b, "db");
});

for (const name of ["runc", "crun"]) {
  test(`without ${name}, a container can be stopped, and does not outlive the exit that a dead shim causes`, async () => {
    using dir = mkdtempDisposableSync(join(tmpdir(), "runtime-"));
    const oci = { name, path: join(dir.path, name) };
    writeFileSync(oci.path, `#!/bin/sh\nexec ${join(real, name)} "$@"\n`, { mode: 0o755 });
    await using b = await bench(undefined, { ociRuntimes: [oci] });
    const [stopped, stubborn] = [await startServer(b, "stopped"), await startServer(b, "stubborn", "")];
    rmSync(oci.path);
    oci.path = join(real, name);

    const shim = shims(`${b.dir}/run/containerd/containerd.sock`, "skein").find(({ id }) => id === "stubborn");
    assert.ok(shim);
    const atExit = stubborn.exit.then(() => processRef(stubborn.pid));
    process.kill(shim.pid, "SIGKILL");
    await b.runtime.kill("stopped", 15);
    assert.equal((await stopped.exit).exitCode, 7);
    await assertStartsAgain(b.runtime, b, "stopped");
    assert.equal(await atExit, undefined);
    await assertStartsAgain(b.runtime, b, "stubborn");
  });
}

test("a bundled containerd of an older major version is not started while newer shims run", async () => {
  using host = programs();
  host.remove();
  host.bundle();
  await using b = await bench();
  const { pid } = await startServer(b, "db");
  await b.stop();
  host.bundle(host.release);
  const refusal = await nextDaemon(b).then(String, String);
  host.bundle();
  await using next = await nextDaemon(b);
  assert.equal((await next.adopt("db"))?.pid, pid);
  await next.remove("db");
  assert.match(refusal, /containerd 0\.1\.0 would kill the containers that containerd \d\S+ started/);
});
