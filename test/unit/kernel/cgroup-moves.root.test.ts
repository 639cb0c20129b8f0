/** This process moves itself while others are put into cgroups: it must stay where it is, wherever that is. */
import assert from "node:assert/strict";
import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { after, test } from "node:test";
import { setTimeout as delay } from "node:timers/promises";
import { ownProcs, withCgroupWarmup } from "../../../src/kernel/process/cgroup-migration-warmup.ts";

const home = ownProcs() ?? "";
const away = `${dirname(home)}/skein-moves-${process.pid}`;
after(() => {
  writeFileSync(home, String(process.pid));
  rmdirSync(away);
});

const isIn = (file: string) => readFileSync(file, "utf8").split("\n").includes(String(process.pid));

test("the file that names this process is found", () => {
  assert.ok(isIn(home), home);
});

test("who is moved by somebody else meanwhile is not moved back; a job's result and error are its own", async () => {
  mkdirSync(away);
  const result = await withCgroupWarmup(async () => {
    await delay(30);
    // At the very moment of a move of its own it may be taken back; not again and again.
    for (let tries = 0; tries < 20 && !isIn(`${away}/cgroup.procs`); tries++) {
      writeFileSync(`${away}/cgroup.procs`, String(process.pid));
      await delay(30);
    }
    return "done";
  });
  assert.deepEqual([result, isIn(home), isIn(`${away}/cgroup.procs`)], ["done", false, true]);
  await assert.rejects(
    withCgroupWarmup(() => Promise.reject(new Error("no"))),
    /no/,
  );
});
