/** Which installed releases an upgrade removes. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, mkdirSync, mkdtempDisposableSync, readdirSync, realpathSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";

test("a release stays while its Node.js runs, but not for a shim", async () => {
  using lib = mkdtempDisposableSync(join(tmpdir(), "skein-releases-"));
  const releases = join(lib.path, "releases");
  const start = (path: string) => {
    cpSync(realpathSync("/bin/sh"), join(releases, path));
    return spawn(join(releases, path));
  };
  const drop = () => {
    const script = join(import.meta.dirname, "../../../packaging/lifecycle.sh");
    execFileSync("sh", ["-ec", '. "$0"; lib=$1; drop_releases_but releases/3', script, lib.path]);
    return readdirSync(releases).sort();
  };
  using daemon = start("1.1/node_modules/node");
  using _shim = start("2/programs/shim");
  for (const name of ["1", "3"]) mkdirSync(join(releases, name));
  assert.deepEqual(drop(), ["1.1", "3"]);
  daemon.stdin.end();
  await once(daemon, "exit");
  assert.deepEqual(drop(), ["3"]);
});
