/**
 * Runs compatibility checks that live outside this repository, so no commit can alter them: in ../shared/promises, or
 * in `--with promises=DIR`. They open data that earlier versions stored and use their interfaces. The project's own checks are
 * in test/compat.
 */
// @slow
import assert from "node:assert/strict";
import { existsSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { describe, test } from "node:test";
import { runCommand } from "../../src/lab/process.ts";
import { runDemo } from "../../src/lab/demo.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";
import { longOnly } from "../support/long-form.ts";

const root = resolve(import.meta.dirname, "../..");
const promises = resolve(flags.with.promises ?? join(root, "../shared/promises"));
const files = existsSync(promises) ? readdirSync(promises).sort() : [];
/** The short form opens the first format and the archives that are newer than these. */
const intermediateVersions = /74f77ec5|ce1c0e9a|08460eeb/;
const LAB = { name: "promises", subnet: "10.63.8.0/24" };

async function passes(command: readonly string[]): Promise<void> {
  const { code, stdout, stderr } = await runCommand(command, { timeoutMs: 400_000 });
  const failed = stdout
    .split("\n")
    .filter((line, at, all) => /^FAILED/.test(line) || /^FAILED/.test(all[at - 1] ?? ""));
  assert.equal(code, 0, [...failed, ...`${stdout}${stderr}`.trim().split("\n").slice(-3)].join("\n"));
}

/**
 * Bind-mounts the test's lab at the default lab's path in a private mount namespace, for programs that only know the
 * lab of `npm start`.
 */
const asDefaultLab = [
  ...["unshare", "--mount", "sh", "-ec"],
  `cd /run/skein/${LAB.name}; mount -n -t tmpfs labs /run/skein; mkdir /run/skein/lab
   mount -n --no-canonicalize --bind . /run/skein/lab; cd /; exec "$@"`,
  "sh",
];

describe("promises", { skip: files.length > 0 ? false : `there is no ${promises}` }, () => {
  for (const archive of files.filter((name) => name.endsWith(".tar.zst"))) {
    const options = intermediateVersions.test(archive) ? longOnly : {};
    test(`data stored by an earlier version opens intact: ${archive}`, options, () =>
      passes([join(promises, "check-state.sh"), root, join(promises, archive)]),
    );
  }

  test("every command, flag, metric and JSON key of an earlier version is there", async () => {
    await using _ = await TestLab.up(LAB.name, LAB.subnet);
    await runDemo({ ...LAB, say: () => {} });
    await passes([...asDefaultLab, join(promises, "check-names.py"), root]);
  });

  test("every interface of an earlier version works as it did", async () => {
    await using _ = await TestLab.up(LAB.name, LAB.subnet, { hosts: 3, images: [] });
    await passes([join(promises, "check-api.sh"), root, LAB.name]);
  });
});
