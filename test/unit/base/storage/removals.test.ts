/** Every recursive removal goes through `removeTree`, which crosses no mount and follows no link. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { test } from "node:test";

const own = [
  // Node's recursive removal, in a call that may span lines.
  /\b(rm|rmSync|rmdir|rmdirSync)\s*\([^;]*?recursive: true/s,
  // A shell's `rm -r`.
  /\brm\s+(-\w+\s+)*-\w*[rR]\w*\b|"rm",\s*"-\w*[rR]/,
  /\brimraf\b/,
  // A hand-written function that recurses and removes directories.
  /function (\w+)\([^{]*\{(?:(?!\n\}).)*\b\1\((?:(?!\n\}).)*\brmdirSync\(/s,
];

test("only removeTree removes recursively", () => {
  const root = new URL("../../../../src/", import.meta.url).pathname;
  const files = globSync("**/*.ts", { cwd: root });
  assert.ok(files.length > 300);
  const offenders = files.filter((file) => {
    // Comments are ignored, because they mention `docker rm`.
    const code = readFileSync(`${root}${file}`, "utf8").replace(/^\s*(\/\/|\/?\*).*$/gm, "");
    return own.some((pattern) => pattern.test(code));
  });
  // Cgroup directories contain no removable files.
  // A command removes only its own temporary directory, and also runs on systems without /proc.
  // The installation script removes its upload on a host that may not have Skein.
  // The HTTPS proxy's script runs inside its container, which has no mount of the host.
  assert.deepEqual(offenders.sort(), [
    "cli/hosts/install.ts",
    "cli/scratch.ts",
    "kernel/process/cgroup.ts",
    "swarm/https/install.ts",
  ]);
});
