/** Which files a command selects, and how they are scheduled. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { jobsOf } from "../../runner/jobs.ts";
import { schedule, type Work } from "../../runner/scheduler.ts";
import { select } from "../../runner/selection.ts";
import { modulesOf } from "../../runner/sources.ts";
import { folderOf, isInProcess, needsRoot, root, testFiles, tierOf, tiers } from "../../runner/tiers.ts";
import { parseFlags } from "../../support/flags.ts";

const filesOf = (...args: Parameters<typeof select>) => select(...args).flatMap(({ files }) => files);

test("every test file belongs to exactly one tier, and no unit test needs root", () => {
  const folders = Object.values(tiers).flat();
  assert.ok(testFiles().length > 400);
  for (const file of testFiles()) {
    assert.equal(folders.filter((folder) => folder === folderOf(file)).length, 1, file);
    assert.ok(!(isInProcess(file) && needsRoot(file)), `${file} belongs in test/kernel`);
  }
});

test("some tier runs every module that defines a test", () => {
  const reached = new Set(
    [...filesOf(undefined, []), ...filesOf("integration", []), ...filesOf("extended", [])].flatMap(modulesOf),
  );
  const definesTest = (file: string) => /^\s*(test|describe)\(/m.test(readFileSync(join(root, file), "utf8"));
  assert.deepEqual(
    globSync("test/**/*.ts", { cwd: root, exclude: ["test/runner/*"] }).filter(
      (file) => !reached.has(file) && definesTest(file),
    ),
    [],
  );
});

test("the integration tier includes encryption and both compatibility checks", () => {
  const commands = jobsOf(filesOf("integration", []), {}).map(({ command }) => command.join(" "));
  assert.match(commands.join("\n"), /vm\/run\.ts --user-mode .*encrypted-short/);
  for (const name of ["compat/compat.", "backward-compat."])
    assert.ok(
      commands.some((line) => line.includes(name)),
      name,
    );
});

test("a slow file starts first, then the daemons outside of labs, the virtual machine, the labs and the simulation", () => {
  const [slow, ...all] = jobsOf(filesOf("integration", []), {});
  const jobs = all.filter(({ name }) => !isInProcess(name));
  assert.deepEqual(new Set(all.slice(jobs.length).map(({ name }) => folderOf(name))), new Set(["sim"]));
  assert.match(slow?.name ?? "", /backward-compat/);
  const areLabs = jobs.map(({ name, needsImages }) => needsImages || ["e2e", "encryption"].includes(folderOf(name)));
  assert.match(jobs[areLabs.indexOf(true)]?.name ?? "", /encrypted-short/);
  assert.ok(areLabs.lastIndexOf(false) < areLabs.indexOf(true));
});

test("the extended tier runs named parts, with the long forms of the other tiers", () => {
  const [seeds, long, ...others] = select("extended", ["seeds", "long"]);
  assert.deepEqual([seeds?.flags, long?.flags, others], [{ long: true }, { long: true }, []]);
  assert.ok(seeds?.files.includes("test/unit/gossip/convergence.test.ts"));
  assert.ok(long?.files.includes("test/interop/mixed-skein.root.test.ts"));
  assert.deepEqual(new Set(filesOf("extended", ["host"]).map(folderOf)), new Set(["host"]));
  assert.throws(() => select("extended", ["vm", "hsot"]), /no test file matches "hsot"; the parts are .*host/);
});

test("a pattern selects from any tier, but from the extended one only if nothing else matches", () => {
  assert.deepEqual(new Set(filesOf(undefined, ["policy"]).map(tierOf)), new Set(["default", "integration"]));
  assert.deepEqual(filesOf(undefined, ["suite/policy"]), ["test/vm/suite/policy.ts"]);
  assert.deepEqual(filesOf("integration", ["base/time/clock."]), ["test/unit/base/time/clock.test.ts"]);
});

test("the unit tests of a module share a process, unless they are isolated", () => {
  const jobs = jobsOf(
    filesOf(undefined, ["runtime/registry/proxy.", "unit/runtime/oci.", "unit/runtime/tar/read."]),
    {},
  );
  assert.deepEqual(jobs.map(({ name }) => name).sort(), [
    "test/unit/runtime",
    "test/unit/runtime/registry/proxy.test.ts",
  ]);
});

test("work starts in order, within the slots, and after what it depends on", async () => {
  const running = new Map<string, () => void>();
  const work = (name: string, slots: number, after?: Work): Work => ({
    slots,
    after,
    run: () => new Promise((resolve) => running.set(name, resolve)),
  });
  const first = work("a", 0);
  const done = schedule([first, work("b", 1, first), work("c", 2), work("d", 99), work("e", 1)], 3);
  for (const expected of ["ac", "cb", "b", "d", "e"]) {
    assert.equal([...running.keys()].join(""), expected);
    running.get(expected.charAt(0))?.();
    running.delete(expected.charAt(0));
    await turn();
  }
  await done;
});

test("flags are separated from other arguments, and bad values are refused", () => {
  assert.deepEqual(
    parseFlags(["--tier", "x", "--seed", "0", "--rounds=2", "y", "--with", "runtime=runc", "--", "--long"]),
    {
      given: { seed: 0, rounds: 2, with: { runtime: "runc" } },
      rest: ["--tier", "x", "y", "--", "--long"],
    },
  );
  for (const bad of ["--seed", "--seed=x", "--rounds=0", "--with=runtime", "--with=other=1", "--long=1"]) {
    assert.throws(() => parseFlags([bad]), new RegExp(bad.replace(/=.*/, "")));
  }
});
