/** AppArmor on Debian's kernel: the containers' profile and what it denies. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { TestLab } from "../../support/lab.ts";
import { socketcall } from "../../support/socketcall.ts";

const HOST = "manager";
const EACCES = 13;
const AF_INET = 2;
const AF_ALG = 38;
const LABEL = "cat /proc/self/attr/current";
const scratch = mkdtempSync(join(tmpdir(), "apparmor-"));
let lab: TestLab;

before(async () => {
  writeFileSync(join(scratch, "inet"), socketcall(AF_INET, 1), { mode: 0o755 });
  writeFileSync(join(scratch, "alg"), socketcall(AF_ALG, 5), { mode: 0o755 });
  lab = await TestLab.up("vma", "10.184.0.0/24", { hosts: 1 });
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(scratch, { recursive: true });
});

const ok = (...args: string[]) => lab.ok(HOST, ...args);
const run = (options: readonly string[], line: string) =>
  lab.try(HOST, "run", "--rm", "-v", `${scratch}:/s`, ...options, "skein/box", "sh", "-c", line);
const unconfined = ["--security-opt", "apparmor=unconfined"];

test("containers and their commands have the engine's profile, and the engine reports it", async () => {
  assert.match(await ok("info", "-f", "{{.SecurityOptions}}"), /name=apparmor/);
  await ok("run", "-d", "--name", "box", "skein/box", "sleep", "1000000");
  assert.equal(await ok("inspect", "-f", "{{.AppArmorProfile}}", "box"), "skein-default");
  assert.equal(await ok("exec", "box", "sh", "-c", LABEL), "skein-default (enforce)");
  for (const options of [unconfined, ["--privileged"]]) {
    assert.equal((await run(options, LABEL)).stdout.trim(), "unconfined", options.join(" "));
  }
  const named = await run(["--privileged", "--security-opt", "apparmor=docker-default"], LABEL);
  assert.equal(named.stdout.trim(), "skein-default (enforce)");
  assert.match((await run(["--security-opt", "apparmor=nosuch"], "true")).stderr, /apparmor=nosuch: no such profile/);
});

test("a container mounts nothing, whatever its capabilities", async () => {
  const mount = "mount -t tmpfs none /tmp && echo mounted";
  const able = ["--cap-add", "SYS_ADMIN"];
  assert.notEqual((await run(able, mount)).code, 0);
  assert.equal((await run([...able, ...unconfined], mount)).stdout.trim(), "mounted");
});

test("a 32-bit program gets sockets, but none to the kernel's crypto", async () => {
  assert.equal((await run([], "/s/inet")).code, 0);
  assert.equal((await run([], "/s/alg")).code, EACCES);
  // The profile is what denies this, because seccomp cannot see the address family.
  assert.equal((await run(unconfined, "/s/alg")).code, 0);
});

test("the engine can signal confined processes, and reloads the profile after it was unloaded", async () => {
  await ok("exec", "box", "sh", "-c", "kill -0 1");
  await ok("kill", "-s", "KILL", "box");
  const unload = "echo 'profile skein-default {}' | apparmor_parser --remove";
  const { code, stderr } = await lab.in(HOST, "sh", "-c", unload);
  assert.equal(code, 0, stderr);
  await ok("start", "box");
  assert.equal(await ok("exec", "box", "sh", "-c", LABEL), "skein-default (enforce)");
});
