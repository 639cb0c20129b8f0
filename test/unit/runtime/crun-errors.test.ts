import assert from "node:assert/strict";
import { test } from "node:test";
import { toRuncError } from "../../../src/runtime/crun-errors.ts";

const start = "unable to start container process: ";

/** crun's message (1.8 and 1.14, then 1.21 and later), the command, and runc's message for the same failure. */
const said: readonly (readonly [string, string, string])[] = [
  [
    "executable file `nosuch` not found in $PATH: No such file or directory",
    "nosuch",
    `${start}exec: "nosuch": executable file not found in $PATH`,
  ],
  [
    "executable file `/bin/nosuch` not found in $PATH: No such file or directory",
    "/bin/nosuch",
    `${start}exec: "/bin/nosuch": stat /bin/nosuch: no such file or directory`,
  ],
  [
    'executable file `no`such"x` not found in $PATH: No such file or directory',
    'no`such"x',
    `${start}exec: "no\`such\\"x": executable file not found in $PATH`,
  ],
  ["open executable: Operation not permitted", "/etc", `${start}exec: "/etc": permission denied`],
  ["open executable: Permission denied", "/etc/passwd", `${start}exec: "/etc/passwd": permission denied`],
  ["open executable: Operation not permitted", "", `${start}exec: "": executable file not found in $PATH`],
  [
    "open executable: Not a directory",
    "/etc/passwd/x",
    `${start}exec: "/etc/passwd/x": stat /etc/passwd/x: not a directory`,
  ],
  [
    "chdir `/gone`: No such file or directory",
    "true",
    `${start}chdir to cwd ("/gone") set in config.json failed: no such file or directory`,
  ],
  [
    "executable file `/x/nosuch` not found: No such file or directory",
    "./nosuch",
    `${start}exec: "./nosuch": stat ./nosuch: no such file or directory`,
  ],
  [
    "the path `/etc/passwd` exists but it is not executable: Operation not permitted",
    "/etc/passwd",
    `${start}exec: "/etc/passwd": permission denied`,
  ],
  ["the path `/etc` is not a regular file: Operation not permitted", "/etc", `${start}exec: "/etc": permission denied`],
  [
    "open `/etc/passwd/x`: Not a directory",
    "/etc/passwd/x",
    `${start}exec: "/etc/passwd/x": stat /etc/passwd/x: not a directory`,
  ],
  ["mount `/etc` to `etc/passwd`: Not a directory", "true", "mount `/etc` to `etc/passwd`: not a directory"],
];

test("crun's start errors are translated to runc's messages", () => {
  for (const [crun, command, runc] of said) {
    for (const before of ["failed to create shim task: OCI runtime create failed: ", "OCI runtime exec failed: "]) {
      assert.equal(toRuncError(`${before}${crun}: unknown`, command), `${before}${runc}: unknown`);
      assert.equal(toRuncError(before + crun, command), before + runc);
    }
  }
});

test("runc's and other messages are unchanged", () => {
  for (const message of [
    'OCI runtime create failed: runc create failed: unable to start container process: exec: "x": executable file not found in $PATH: unknown',
    'OCI runtime exec failed: exec failed: unable to start container process: exec: "/etc": permission denied: unknown',
    "chdir `/gone`: No such file or directory",
    "",
  ]) {
    assert.equal(toRuncError(message, "x"), message);
  }
});
