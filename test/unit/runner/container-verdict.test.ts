/** The rules of `parity/containers`, and its agreement with the manual. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { differences, flatten, normalize, parseProbe } from "../../parity/containers/facts.ts";
import { betweenRuntimes, fromDocker } from "../../parity/containers/known.ts";
import { gone, undocumented, unlisted } from "../../parity/containers/verdict.ts";

const known = [{ row: "a wider mask", cases: /^plain$/, lines: [/umask: 0 ≠ 22/] }];

test("facts differ in their values, not in generated IDs or the host's paths", () => {
  const record = (root: string, id: string, mask: string) =>
    normalize(new Map([...parseProbe(`umask\t${mask}\r\nnoise`), ...flatten("inspect", { Log: `${root}/${id}` })]), [
      [root, "DATA"],
    ]);
  assert.deepEqual(differences(record("/one", "a".repeat(64), "0"), record("/two", "b".repeat(64), "22")), [
    "umask: 0 ≠ 22",
  ]);
  assert.deepEqual(differences(new Map(), new Map([["end", "1"]])), ["end: absent ≠ 1"]);
});

test("a listed difference excuses only its own values and cases", () => {
  assert.deepEqual(unlisted(known, "plain", ["umask: 0 ≠ 22", "umask: 0 ≠ 227"]), ["umask: 0 ≠ 227"]);
  assert.deepEqual(unlisted(known, "user", ["umask: 0 ≠ 22"]), ["umask: 0 ≠ 22"]);
});

test("a listed difference that no case shows is reported", () => {
  assert.deepEqual(gone(known, new Map([["plain", ["umask: 0 ≠ 22"]]])), []);
  assert.equal(gone(known, new Map([["plain", []]])).length, 1);
});

test("the list and the manual's table must agree in both directions", () => {
  const table = (...rows: string[]) => ["## Seen", "| Skein |", "|---|", ...rows].join("\n");
  assert.deepEqual(undocumented(known, table("| a wider mask |"), "Seen"), []);
  assert.deepEqual(undocumented([{ row: "a queue", minor: "it has no effect", lines: [] }], table(), "Seen"), []);
  assert.deepEqual(undocumented(known, table("| other |"), "Seen"), [
    'the manual lacks "a wider mask"',
    "nothing checks | other |",
  ]);
});

test("docs/reference/differences.md lists the known differences", () => {
  const manual = readFileSync(new URL("../../../docs/reference/differences.md", import.meta.url), "utf8");
  assert.deepEqual(undocumented(fromDocker, manual, "Inside a container"), []);
  assert.deepEqual(undocumented(betweenRuntimes, manual, "Runtimes"), []);
});
