/** Lints every shell script with ShellCheck. `npm run check` runs this file too. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { globSync, readFileSync, statSync } from "node:fs";
import { extname, join } from "node:path";
import { test } from "node:test";
import { findProgram } from "../../../src/base/process/programs.ts";
import { SURVEY } from "../../../src/cli/hosts/facts.ts";
import { installScript } from "../../../src/cli/hosts/install.ts";
import { listenerScript, senderFunctions } from "../../../src/cli/hosts/probe.ts";
import { PREAMBLE } from "../../../src/cli/hosts/session.ts";
import { root } from "../../runner/tiers.ts";

function isShellScript(file: string): boolean {
  if (extname(file) !== "") return extname(file) === ".sh";
  const path = join(root, file);
  return statSync(path).isFile() && /^#!.*\b(ba|da)?sh\b/.test(readFileSync(path, "utf8"));
}

const folders = "{.ci,.github,bench,bin,console,docs,etc,packaging,src,test}";
const scripts = globSync(`${folders}/**`, { cwd: root }).filter(isShellScript);

test("shell scripts are found by their extension or their first line", () => {
  for (const file of [".ci/run", "bin/setup", "packaging/lifecycle.sh"]) assert.ok(scripts.includes(file), file);
});

const needsShellcheck = { skip: !findProgram("shellcheck") && "needs shellcheck" };

test("the shell scripts pass ShellCheck", needsShellcheck, () => {
  const { status, stdout, stderr } = spawnSync("shellcheck", ["--norc", "--format=gcc", ...scripts], {
    cwd: root,
    encoding: "utf8",
  });
  assert.equal(status, 0, `${stdout}${stderr}`);
});

const installing = (format: string, host: object, unlockKey = "") =>
  installScript(host as never, { path: `/srv/skein.${format}`, format, checksum: "0123abcd" } as never, unlockKey);

/** As the hosts receive them, with every optional part. */
const hostScripts = {
  survey: SURVEY,
  listener: listenerScript(["2377/tcp", "7946/udp"], "run"),
  sender: senderFunctions("run 0"),
  "new .deb": installing("deb", {}),
  "unfinished .deb": installing("deb", { isUnfinished: true }),
  ".rpm with autolock": installing("rpm", { isRunning: true }, "SWMKEY-1-key"),
  tarball: installing("tar", {}),
};

for (const [name, script] of Object.entries(hostScripts)) {
  test(`a script of skein hosts passes ShellCheck: ${name}`, needsShellcheck, () => {
    const options = { input: PREAMBLE + script, encoding: "utf8" } as const;
    const { status, stdout, stderr } = spawnSync("shellcheck", ["--norc", "--format=gcc", "--shell=sh", "-"], options);
    assert.equal(status, 0, `${stdout}${stderr}`);
  });
}
