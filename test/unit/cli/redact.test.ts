import assert from "node:assert/strict";
import { test } from "node:test";
import { Redactor, rules } from "../../../src/cli/doctor/redact.ts";

test("unknown fields are dropped, and masked values are also removed from messages", () => {
  const redactor = new Redactor();
  const mount = { Source: "data", VolumeOptions: { DriverConfig: { Options: { o: "user=me,password=private-1" } } } };
  const task = redactor.filter(
    {
      Future: "private-2",
      Spec: {
        ContainerSpec: {
          Env: ["HOST=data", "KEY=private-3"],
          Command: ["private-4"],
          Mounts: [mount],
          Future: "private-5",
        },
      },
      Status: { Err: 'exec "private-4" with password=private-1, private-3; last log lines: "private-6"' },
    },
    rules.tasks,
  );
  const other = { text: "SWMTKN-1-private-7 at https://me:private-8@host -----BEGIN EC KEY-----\nprivate-9" };
  const text = redactor.json([task, other]);
  assert.doesNotMatch(text, /private/);
  for (const kept of ['"KEY=[redacted]"', '"Source": "data"', "exec", "https://me:[redacted]@host"])
    assert.ok(text.includes(kept), kept);
});
