/** Shims that are there before containerd asks for them, and the program that it asks. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { sleep, systemClock } from "../../../src/base/time/clock.ts";
import { parentOf } from "../../../src/base/process/process.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { ownPaths } from "../../../src/runtime/containerd/config.ts";
import { shimStarter } from "../../../src/runtime/containerd/shim-starter.ts";
import { EarlyShims } from "../../../src/runtime/tasks/shim-prestart.ts";
import { shims } from "../../../src/runtime/tasks/shims.ts";
import { eventually } from "../../support/lab.ts";
import { bench, output } from "./support.ts";

test("a container's shim is ours at its first start, containerd's at the next, and nothing stays of either", async () => {
  await using b = await bench();
  const { shims: dirs, socket } = ownPaths({ root: `${b.dir}/root`, run: `${b.dir}/run` });
  const first = await b.runtime.start(b.spec("one", ["sh", "-c", "read x; exit 3"], { openStdin: true }));
  const shim = parentOf(first.pid);
  assert.ok(shim);
  assert.equal(parentOf(shim), process.pid);
  const address = readFileSync(`${dirs}/one/address`, "utf8").replace("unix://", "");
  assert.ok(existsSync(address));
  assert.ok(!existsSync(`${dirs}/one/ready`), "nobody is told of it any more");
  first.io.stdin?.write("\n");
  assert.equal((await output(first)).code, 3);
  const again = await b.runtime.start(b.spec("one", ["sleep", "100"]));
  assert.notEqual(parentOf(parentOf(again.pid) ?? 0), process.pid);
  await b.runtime.remove("one");
  await eventually("all gone", async () => {
    return !existsSync(`/proc/${shim}`) && !existsSync(address) && shims(socket, "skein").length === 0;
  });
  assert.deepEqual(readdirSync(dirs), []);
});

test("a start that fails leaves no shim behind", async () => {
  await using b = await bench();
  const { shims: dirs, socket } = ownPaths({ root: `${b.dir}/root`, run: `${b.dir}/run` });
  await assert.rejects(b.runtime.start(b.spec("none", ["/no/such"])), /no such file/);
  await eventually("gone", async () => shims(socket, "skein").length === 0);
  assert.deepEqual(readdirSync(dirs), []);
  assert.equal((await output(await b.runtime.start(b.spec("none", ["true"])))).code, 0, "and the next start is as any");
});

test("a shim is ended only for another shim of its container, not for a first process of unknown parent", async () => {
  await using b = await bench();
  const paths = ownPaths({ root: `${b.dir}/root`, run: `${b.dir}/run` });
  const early = new EarlyShims(paths, "skein", () => "1.6.20", nullLogger);
  const has = (id: string) => shims(paths.socket, "skein").filter((one) => one.id === id).length;
  const shim = early.start("brief");
  assert.equal(parentOf(1), 0, "as of a process that is just being reaped");
  shim?.taken(1);
  const next = early.start("next");
  await sleep(systemClock, 200);
  const alive = [has("brief"), has("next")];
  next?.end();
  for (const { pid } of shims(paths.socket, "skein").filter(({ id }) => id === "brief")) process.kill(pid, "SIGKILL");
  rmSync(early.socketOf("brief") ?? "", { force: true });
  assert.deepEqual(alive, [1, 1]);
});

test("containerd's question is answered in short where the shim runs, or where nothing is left", (t) => {
  const dir = mkdtempSync(join(tmpdir(), "it's a shim-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const paths = ownPaths({ root: `${dir}/root`, run: `${dir}/run` });
  writeFileSync(`${dir}/real`, '#!/bin/sh\necho "real $*"\n', { mode: 0o755 });
  writeFileSync(`${dir}/starter`, shimStarter(`${dir}/real`, paths, "skein"), { mode: 0o755 });
  const bundle = `${dir}/bundle`;
  for (const made of [`${bundle}/rootfs`, `${paths.shims}/c1`, `${paths.runtimes}/crun/skein`]) {
    mkdirSync(made, { recursive: true });
  }
  const ask = (...words: string[]) =>
    execFileSync(`${dir}/starter`, ["-namespace", "skein", "-id", "c1", ...words], { cwd: bundle, encoding: "utf8" });
  const real = (...words: string[]) => `real -namespace skein -id c1 ${words.join(" ")}\n`;
  assert.equal(ask("start"), real("start"), "none was started early");
  writeFileSync(`${paths.shims}/c1/ready`, `unix:///s/1\n${process.pid}\n`);
  assert.equal(ask("start"), "unix:///s/1");
  assert.equal(readFileSync(`${bundle}/address`, "utf8"), "unix:///s/1");
  writeFileSync(`${paths.shims}/c1/ready`, "unix:///s/1\n0\n");
  assert.equal(ask("start"), real("start"), "it has died");
  assert.equal(ask("-bundle", bundle, "delete"), "");
  writeFileSync(`${bundle}/rootfs/file`, "");
  assert.equal(ask("delete"), real("delete"), "its files are still mounted");
  rmSync(`${bundle}/rootfs/file`);
  mkdirSync(`${paths.runtimes}/crun/skein/c1`);
  assert.equal(ask("delete"), real("delete"), "the runtime still knows it");
});

test("what a shim logged is kept, also where it ended while no daemon ran", (t) => {
  const dir = mkdtempSync(join(tmpdir(), "shims-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const paths = ownPaths({ root: `${dir}/root`, run: `${dir}/run` });
  for (const id of ["runs", "ended"]) {
    mkdirSync(`${paths.shims}/${id}`, { recursive: true });
    writeFileSync(`${paths.shims}/${id}/log`, `level=info msg=usual\nlevel=error msg="of ${id}"\n`);
  }
  mkdirSync(`${dir}/root`);
  new EarlyShims(paths, "skein", () => "1.6.20", nullLogger).tidy(new Set(["runs"]));
  assert.deepEqual(readdirSync(paths.shims), ["runs"]);
  assert.equal(readFileSync(paths.log, "utf8"), 'level=error msg="of ended"\n');
});
