import assert from "node:assert/strict";
import { test } from "node:test";
import { messageOf } from "../../../../src/base/errors.ts";
import { createLogger } from "../../../../src/base/log.ts";
import { failureReason } from "../../../../src/engine/swarm/failure-reason.ts";
import { expandPayload, sampleTemplateContext } from "../../../../src/swarm/specs/templates.ts";

/** Every way in which a text can be passed to the log. */
function logged(text: string): string[] {
  const lines: string[] = [];
  const log = createLogger((line) => lines.push(line));
  log.warn(text);
  for (const reason of [text, `update paused: ${text}`, new Error(text), { text }, [text]])
    log.warn("failed", { reason });
  return lines;
}

test("the log has a task's exit status, but not its output or that of its health check", () => {
  const output = 'login "hunter2" failed';
  const exits = [{ logLines: ["a", output] }, { probe: { exitCode: 1, output } }, { probe: { exitCode: -1, output } }];
  for (const exit of exits) {
    const reason = failureReason({ code: 3, cause: "", secrets: [], ...exit });
    assert.match(reason, /hunter2/);
    for (const line of logged(reason)) assert.match(line, /^(?!.*hunter2).*non-zero exit \(3\)/);
  }
});

test("the log has the line of a templated secret's error, but none of its words", () => {
  for (const template of ["a\n{{ hunter2 }}", "a\n{{ .hunter2 }}"]) {
    const secret = { id: "abc", data: Buffer.from(template) };
    assert.throws(
      () => expandPayload("secret", secret, sampleTemplateContext(undefined), {}),
      (error) => {
        assert.match(messageOf(error), /hunter2/);
        for (const line of logged(messageOf(error)))
          assert.match(line, /^(?!.*hunter2).*secret abc: template: expansion:2/);
        return true;
      },
    );
  }
});
