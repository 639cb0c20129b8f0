/**
 * Runs the same containers and tasks on Docker Engine, and on Skein with runc and with crun, and compares what their processes see
 * and what `inspect` returns. `--with case=PATTERN` selects cases by name, and `--verbose` also prints the listed differences.
 */
import assert from "node:assert/strict";
import { dirname } from "node:path";
import { after, before, test } from "node:test";
import { findRuntimes } from "../../src/runtime/oci.ts";
import { flags } from "../support/flags.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { cases } from "./containers/cases.ts";
import { differences, type Facts } from "./containers/facts.ts";
import { betweenRuntimes, fromDocker } from "./containers/known.ts";
import { Subject } from "./containers/subject.ts";
import { gone, unlisted } from "./containers/verdict.ts";

/** A probe that ends early would agree with another that does. */
const MIN_FACTS = 200;

/** Docker connects a container's networks in random order, and the CLI sorts a service's by their random IDs. It also shuffles secrets. */
const unordered =
  /^((networks|task-overlays) (order of links|text \/etc\/hosts)|task-secret\S+ mount \/run\/secrets\/\w+ source):/;

const recorders: { name: string; crunError?: RegExp | undefined; record(subject: Subject): Promise<Facts> }[] = [
  { name: "build", record: (subject: Subject) => subject.recordBuild() },
  ...cases.map((one) => ({
    name: one.name,
    crunError: one.crunError,
    record: (subject: Subject) => subject.record(one),
  })),
];
const chosen = recorders.filter(({ name }) => new RegExp(flags.with.case ?? "").test(name));
assert.ok(chosen.length > 0, `no case matches ${flags.with.case}`);

const cleanup = new AsyncDisposableStack();
const found = { docker: new Map<string, string[]>(), crun: new Map<string, string[]>() };
let subjects: Subject[];

before(async () => {
  process.env.SKEIN_LAB_DOCKERD = newerDocker();
  // Docker gets the same runc, so that only the engines differ.
  process.env.PATH = `${dirname(findRuntimes("runc")[0]?.path ?? "")}:${process.env.PATH}`;
  subjects = [
    await Subject.up("docker", "10.161.41.0/24", cleanup),
    await Subject.up("runc", "10.161.42.0/24", cleanup),
    await Subject.up("crun", "10.161.43.0/24", cleanup),
  ];
});
after(() => cleanup.disposeAsync());

for (const { name, crunError, record } of chosen) {
  test(name, async () => {
    const runs: Promise<Facts>[] = subjects.map(record);
    // A failure on one host must not start the next case while the others are still busy.
    await Promise.allSettled(runs);
    if (crunError) await assert.rejects(runs.pop() ?? assert.fail(), crunError);
    const [docker, runc, crun = runc] = await Promise.all(runs);
    assert.ok(docker && runc && crun && docker.has("end") && docker.size > MIN_FACTS);
    const [ofEngines = [], ofRuntimes = []] = [differences(runc, docker), differences(crun, runc)].map((lines) =>
      lines.filter((line) => !unordered.test(`${name} ${line}`)),
    );
    found.docker.set(name, ofEngines);
    found.crun.set(name, ofRuntimes);
    if (flags.verbose) console.error([name, ...ofEngines, `${name}, crun`, ...ofRuntimes].join("\n"));
    const objections = [
      ...unlisted(fromDocker, name, ofEngines).map((line) => `Skein ≠ Docker: ${line}`),
      ...unlisted(betweenRuntimes, name, ofRuntimes).map((line) => `crun ≠ runc: ${line}`),
    ];
    assert.ok(objections.length === 0, objections.join("\n"));
  });
}

test("every listed difference still exists", { skip: chosen.length < recorders.length && "needs all cases" }, () => {
  assert.deepEqual([...gone(fromDocker, found.docker), ...gone(betweenRuntimes, found.crun)], []);
});
