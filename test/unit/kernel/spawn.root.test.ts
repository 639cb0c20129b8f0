import assert from "node:assert/strict";
import { closeSync, existsSync, mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { posixSpawn } from "../../../src/kernel/process/spawn.ts";

test("a child gets its directory, environment and descriptor, no signals of ours, and is reaped", async (t) => {
  const cwd = mkdtempSync(join(tmpdir(), "spawn-"));
  t.after(() => rmSync(cwd, { recursive: true }));
  const descriptor = openSync(join(cwd, "told"), "w");
  const script = 'echo "$PWD $WORD"; ls /proc/self/fd | wc -l; grep -E "Sig(Ign|Blk)" /proc/self/status';
  const environment = ["WORD=two words", `PATH=${process.env.PATH}`];
  const pid = posixSpawn("/bin/sh", ["-c", `{ ${script}; } >&3`], { cwd, environment, descriptor });
  closeSync(descriptor);
  for (let wait = 0; existsSync(`/proc/${pid}`); wait++) {
    assert.ok(wait < 500, "it is reaped");
    await sleep(10);
  }
  const [place, descriptors, ...signals] = readFileSync(join(cwd, "told"), "utf8").trim().split("\n");
  assert.equal(place, `${cwd} two words`);
  // Those four, and the directory that is listed.
  assert.equal(Number(descriptors), 5);
  assert.deepEqual(
    signals.map((line) => line.replace(/\s+/, " ")),
    ["SigBlk: 0000000000000000", "SigIgn: 0000000000000000"],
  );
});

test("a program that is not there is told at once", () => {
  const descriptor = openSync("/dev/null", "r");
  assert.throws(() => posixSpawn("/no/such", [], { cwd: "/", environment: [], descriptor }), { code: "ENOENT" });
  closeSync(descriptor);
});
