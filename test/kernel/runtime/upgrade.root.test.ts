/** A package upgrade of containerd under a running daemon, in a directory of the test's own on the PATH. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdtempSync, readFileSync, renameSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { bundledDir, findProgram } from "../../../src/base/process/programs.ts";
import type { Runtime } from "../../../src/runtime/types.ts";
import { withoutReleasePrograms } from "../../support/programs.ts";
import { eventually } from "../../support/wait.ts";
import { bench, output } from "../../unit/runtime/support.ts";

const SHIM = "containerd-shim-runc-v2";

test("containerd is restarted when its binary is replaced; containers keep running, and new ones start", async () => {
  const older = dirname(findProgram("containerd") ?? "");
  using stack = new DisposableStack();
  const bin = stack.adopt(mkdtempSync(join(tmpdir(), "upgrade-")), (dir) => rmSync(dir, { recursive: true }));
  stack.adopt(process.env.PATH, (path) => void Object.assign(process.env, { PATH: path }));
  process.env.PATH = `${bin}:${process.env.PATH}`;
  const newer = bundledDir();
  stack.use(withoutReleasePrograms());
  /** As dpkg does it. */
  const install = (from: string) => {
    for (const name of ["containerd", SHIM]) copyFileSync(join(from, name), join(bin, `${name}.new`));
    for (const name of ["containerd", SHIM]) renameSync(join(bin, `${name}.new`), join(bin, name));
    return execFileSync("containerd", ["--version"], { encoding: "utf8" }).split(" ")[2];
  };
  const echoIn = async (runtime: Runtime, id: string, execId: string) => {
    const options = { env: [], cwd: "/", user: "", tty: false, stdin: false, privileged: false };
    return (await output(await runtime.exec(id, { execId, args: ["echo", execId], ...options }))).out;
  };

  const before = install(older);
  await using b = await bench();
  const { runtime } = b;
  const old = await runtime.start(b.spec("old", ["sh", "-c", "read x; echo $x; exit 8"], { openStdin: true }));
  assert.equal((await runtime.version()).containerd, before);

  const after = install(newer);
  assert.match(after ?? "", /^v?[2-9]\./);
  await runtime.start(b.spec("new", ["sleep", "1000"]));
  assert.equal((await runtime.version()).containerd, after);
  for (const id of ["old", "new"]) assert.equal(await echoIn(runtime, id, `in-${id}`), `in-${id}\n`);

  const address = `${b.dir}/run/containerd/containerd.sock`;
  const plugins = execFileSync(join(newer, "ctr"), ["--address", address, "plugins", "ls"], { encoding: "utf8" });
  assert.match(plugins, /overlayfs/);
  assert.doesNotMatch(plugins, /\b(cri|nri|restart|cgroups|podsandbox|error)\b/);

  // Without a start that would notice it.
  const pid = () => readFileSync(`${b.dir}/run/containerd/containerd.pid`, "utf8");
  const second = pid();
  install(newer);
  await eventually("containerd is restarted", async () => pid() !== second);
  const running = await eventually("containerd responds", () => runtime.list().catch(() => undefined));
  assert.deepEqual(running.map(({ id, running }) => [id, running]).sort(), [
    ["new", true],
    ["old", true],
  ]);
  old.io.stdin?.write("still here\n");
  assert.deepEqual(await output(old), { code: 8, out: "still here\n", err: "" });
});
