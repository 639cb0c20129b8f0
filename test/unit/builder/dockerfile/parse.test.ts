/** Dockerfile parsing: instruction boundaries, arguments and error locations. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { parseDockerfile } from "../../../../src/builder/dockerfile/parse.ts";

const commands = (text: string) => parseDockerfile(text).stages.at(-1)?.commands ?? [];

test("line continuations skip comments and blank lines; here-documents end at their delimiter", () => {
  const text = [
    "# syntax=docker/dockerfile:1",
    "FROM a AS One",
    "RUN one \\",
    "  # a comment",
    "",
    "  two\\",
    "three",
    "COPY <<A <<-'B' /x/",
    "first",
    "A",
    "\tsecond",
    "\tB",
    "RUN <<EOF cat",
    "# kept",
    "EOF",
  ].join("\n");
  const parsed = parseDockerfile(text);
  assert.equal(parsed.syntax, "docker/dockerfile:1");
  assert.equal(parsed.stages[0]?.name, "one");
  assert.deepEqual(parsed.warnings.length, 1);
  const [run, copy, shell] = parsed.stages[0]?.commands ?? [];
  assert.ok(run?.kind === "run" && copy?.kind === "copy" && shell?.kind === "run");
  assert.deepEqual(run.args, ["one   twothree"]);
  assert.deepEqual([run.source.first, run.source.last], [3, 7]);
  assert.deepEqual(
    copy.documents.map(({ name, expand }) => [name, expand]),
    [
      ["A", true],
      ["B", false],
    ],
  );
  assert.equal(shell.documents[0]?.content, "# kept\n");
  // CRLF line endings, as Windows editors save them.
  const [env] = commands("FROM a\r\nENV A=b \\\r\n  C=d\r\n");
  assert.deepEqual(env?.kind === "env" && env.pairs.map(Object.values), [
    ["A", "b"],
    ["C", "d"],
  ]);
});

test("the escape character is configurable", () => {
  const [run] = commands("# escape=`\nFROM a\nRUN dir C:\\ `\n  /s");
  assert.ok(run?.kind === "run");
  assert.match(run.args[0] ?? "", /^dir C:\\\s+\/s$/);
});

test("HEALTHCHECK supports all its durations, and NONE", () => {
  const [check, none] = commands(
    "FROM a\nHEALTHCHECK --interval=5s --start-period=1m --start-interval=500ms --retries=3 CMD curl -f x\nHEALTHCHECK NONE",
  );
  assert.ok(check?.kind === "healthcheck" && none?.kind === "healthcheck");
  assert.deepEqual(check.check, {
    Test: ["CMD-SHELL", "curl -f x"],
    Interval: 5e9,
    StartPeriod: 60e9,
    StartInterval: 5e8,
    Retries: 3,
  });
  assert.deepEqual(none.check.Test, ["NONE"]);
});

test("errors include their line number", () => {
  const wrong: readonly (readonly [text: string, message: RegExp])[] = [
    ["RUN x", /line 1: no build stage in current context/],
    ["FROM a b", /line 1: FROM requires either one or three arguments/],
    ["FROM a AS 1x", /invalid name for build stage/],
    ["FROM a\nRUN --mont=x y", /line 2: unknown flag: --mont/],
    ["FROM a\nCOPY x", /line 2: COPY requires at least two arguments/],
    ["FROM a\nRUN <<EOF\nx", /line 2: unterminated heredoc/],
    ["FROM a\nENV x", /line 2: ENV must have two arguments/],
    ["FROM a\nONBUILD ONBUILD RUN x", /line 2: Chaining ONBUILD/],
    ["# only this", /no instructions/],
    [`FROM a\nRUN ${"x".repeat(70_000)}`, /line 2: dockerfile line greater than max/],
    ["FROM a\nCONSTRUCTOR x", /line 2: unknown instruction: CONSTRUCTOR/],
  ];
  for (const [text, message] of wrong) assert.throws(() => parseDockerfile(text), message, text.slice(0, 40));
});
