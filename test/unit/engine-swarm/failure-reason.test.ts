import assert from "node:assert/strict";
import { test } from "node:test";
import { failureReason, secretTexts, UNHEALTHY } from "../../../src/engine/swarm/failure-reason.ts";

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
