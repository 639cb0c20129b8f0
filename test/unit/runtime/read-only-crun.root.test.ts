/** crun is called where it need not mount itself first. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync, readFileSync, readlinkSync, renameSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { isSameFile } from "../../../src/base/storage/file.ts";
import { isMounted } from "../../../src/kernel/mounts/mount.ts";
import { findProgram } from "../../../src/runtime/oci.ts";
import { outside } from "../../support/external-resources.ts";
import { bench, output } from "./support.ts";

const plain = { env: [], cwd: "/", user: "", tty: false, stdin: false, privileged: false };

/** The program that a crun with this environment ends up as while it runs a command in the container. */
async function seenAs(program: string, state: string, env: NodeJS.ProcessEnv): Promise<string> {
  const child = spawn(program, ["--root", state, "exec", "stays", "sh", "-c", "echo on; read x"], { env });
  await once(child.stdout, "data");
  const exe = readlinkSync(`/proc/${child.pid}/exe`);
  child.stdin.end("\n");
  await once(child, "close");
  return exe;
}

test("crun goes on as it is from its own mount, follows the host's, and leaves no mount behind", async () => {
  // Not in memory: there crun takes a file for one that it has made itself.
  const dir = `/var/tmp/crun-${process.pid}`;
  using _dir = outside("directory", dir);
  mkdirSync(dir);
  const installed = join(dir, "crun");
  copyFileSync(findProgram("crun") ?? "", installed);
  await using b = await bench(tmpdir(), { ociRuntimes: [{ name: "crun", path: installed }] });
  const program = `${b.dir}/root/oci/bin/crun`;
  (await b.runtime.start(b.spec("stays", ["sleep", "1000"]))).io.discard();
  const pid = readFileSync(`${b.dir}/run/containerd/containerd.pid`, "utf8").trim();
  const words = readFileSync(`/proc/${pid}/environ`, "utf8").split("\0").filter(Boolean);
  const env = Object.fromEntries(words.map((word) => word.split(/=(.*)/s).slice(0, 2)));
  const state = `${b.dir}/run/crun/skein`;
  assert.equal(await seenAs(program, state, env), program);
  assert.notEqual(await seenAs(installed, state, env), installed, "elsewhere it mounts itself");

  copyFileSync(installed, `${installed}.new`);
  renameSync(`${installed}.new`, installed);
  assert.ok(!isSameFile(program, installed));
  const told = await output(await b.runtime.exec("stays", { execId: "e", args: ["echo", "in"], ...plain }));
  assert.deepEqual(told, { code: 0, out: "in\n", err: "" });
  assert.ok(isSameFile(program, installed), "the one that is installed now");

  await b.runtime.remove("stays");
  await b.stop();
  assert.ok(!isMounted(program));
});
