import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { test } from "node:test";
import { failureReason, secretTexts, UNHEALTHY } from "../../../../src/engine/swarm/failure-reason.ts";
import { entrypointFault, executableFault, mayBeExecError } from "../../../../src/engine/swarm/entrypoint-fault.ts";
import { encodeTarHeader } from "../../../../src/runtime/tar/write.ts";

const exit = { code: 137, cause: "", secrets: [] };

test("Docker's message comes first, and is alone if nothing more is known", () => {
  assert.equal(failureReason({ ...exit, logLines: ["", " "] }), "task: non-zero exit (137)");
  assert.equal(
    failureReason({ ...exit, memoryLimit: 3n << 29n }),
    "task: non-zero exit (137): killed: out of memory (limit 1.5 GiB)",
  );
  assert.equal(
    failureReason({ ...exit, code: 1, memoryLimit: 0n }),
    "task: non-zero exit (1): one of its processes was killed: out of memory (the task has no limit)",
  );
  assert.equal(
    failureReason({
      ...exit,
      cause: UNHEALTHY,
      probe: { exitCode: -1, output: "Health check exceeded timeout (1s)\n" },
    }),
    'task: non-zero exit (137): unhealthy container; health check failed: "Health check exceeded timeout (1s)"',
  );
});

test("output is one bounded line that keeps the last log line and has no control characters", () => {
  const logLines = [
    ...Array.from({ length: 50 }, () => '"😀'.repeat(5_000)),
    "\u001b[2Jlast\r\u0000\u202e words\u009b",
  ];
  const reason = failureReason({ ...exit, logLines });
  assert.ok(reason.length < 800 && reason.isWellFormed(), reason);
  assert.ok(reason.endsWith('"last words"'), reason);
});

test("secrets are redacted before a line is shortened", () => {
  const secrets = secretTexts([Buffer.from("first-line\nsecond-line\n")], ["DB_PASSWORD=hunter22", "HOST=database"]);
  const logLines = ["second-line hunter22 database", "pg://me:other@db/x", `${"x".repeat(195)}first-line`];
  const reason = failureReason({ ...exit, logLines, secrets });
  assert.match(reason, /"\[redacted\] \[redacted\] database" "pg:\/\/me:\[redacted\]@db\/x" "x+\[red…"$/);
});

const frames = (frame: (at: number) => string[]) => Array.from({ length: 40 }, (_, at) => frame(at)).flat();
const traces: Record<string, [error: string, below: string[]]> = {
  node: [
    "Error: Cannot find module 'express'",
    [
      "Require stack:",
      "- /app/a.js",
      ...frames((at) => [`    at load (loader:${at})`]),
      "  code: 'X',",
      "}",
      "",
      "Node.js v22",
    ],
  ],
  java: [
    "Caused by: java.net.ConnectException: refused",
    [...frames((at) => [`\tat a.B.c(B.java:${at})`]), "\t... 9 more"],
  ],
  go: [
    "panic: runtime error: nil pointer dereference",
    [
      "[signal SIGSEGV: code=0x1]",
      "",
      "goroutine 1 [running]:",
      ...frames((at) => ["main.(*S).f(0x0)", `\t/a/main.go:${at} +0x1d`]),
    ],
  ],
  php: [
    "PHP Fatal error: Uncaught PDOException: no driver",
    ["Stack trace:", ...frames((at) => [`#${at} /a.php(1): f()`])],
  ],
  ruby: ["a.rb:1:in 'f': no database (RuntimeError)", frames((at) => [`\tfrom a.rb:${at}:in 'g'`])],
  "long frames": ["TypeError: x is undefined", Array.from({ length: 6 }, () => `    at ${"path/".repeat(35)}`)],
};
for (const [name, [error, below]] of Object.entries(traces)) {
  test(`the error above a stack trace comes first: ${name}`, () => {
    const reason = failureReason({ ...exit, logLines: ["listening", error, ...below] });
    assert.ok(reason.includes(`last log lines: ${JSON.stringify(error)} "…" `), reason);
    assert.ok(reason.endsWith(JSON.stringify(below.at(-1)?.trim())) && reason.length < 760, reason);
  });
}

test("an earlier stack trace is not quoted, and an error's secrets are redacted", () => {
  const trace = ["Error: bad password hunter2", ...frames((at) => [`    at f (a:${at})`])];
  assert.doesNotMatch(failureReason({ ...exit, logLines: [...trace, ...frames(() => ["GET /"])] }), /Error/);
  assert.match(failureReason({ ...exit, logLines: trace, secrets: ["hunter2"] }), /"Error: bad password \[redacted\]"/);
});

test("only CRLF in a script, and a foreign ELF header, are faults of an executable", () => {
  const elf = (machine: number) =>
    Buffer.from(`\x7fELF\x02\x01${"\0".repeat(12)}${String.fromCharCode(machine)}\0`, "latin1");
  const fault = (head: Buffer | string, path = "/start") => executableFault(path, Buffer.from(head), "amd64");
  assert.match(fault("#!/bin/sh\r\n"), /^\/start has CRLF/);
  assert.match(fault("set -e\r\n", "/start.sh"), /CRLF/);
  assert.equal(fault(elf(183)), "/start is built for another architecture (arm64, but this node is amd64)");
  for (const head of [elf(62), elf(3), "#!/bin/sh\nprintf 'a\r\n'", "data\r\n", "\x7fELF", ""])
    assert.equal(fault(head), "");
});

test("only the head of a large entrypoint is read, and its transfer is ended", async () => {
  const body = new Readable({ read() {} });
  body.push(encodeTarHeader({ flag: "0", name: Buffer.from("start"), size: 2 ** 30 }));
  body.push(Buffer.alloc(4096, "#!/bin/sh\r\n"));
  const containers = {
    inspect: async () => ({ Path: "/start" }),
    archiveStat: async () => ({}),
    archiveGet: async () => ({ body }),
  };
  assert.match(await entrypointFault(containers as never, "id"), /^\/start has CRLF line ends/);
  assert.ok(body.destroyed);
});

test("a runtime's error may take several lines, but a program that printed much has been executed", () => {
  const msg = "exec container process (missing dynamic library?) `/opt/start.sh`: No such file or directory";
  const error = { msg, level: "error", time: "2027-01-08T17:23:52.344473Z" };
  for (const indent of [0, 2]) assert.ok(mayBeExecError(`${JSON.stringify(error, null, indent)}\n`.split("\n")));
  assert.ok(!mayBeExecError(Array(50).fill("GET /favicon.ico: 404 not found")));
});
