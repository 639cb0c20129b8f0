/** Variable expansion, following BuildKit's test table. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: they are what is tested.
import assert from "node:assert/strict";
import { test } from "node:test";
import { expandWord, expandWords } from "../../../../src/builder/dockerfile/expand.ts";

const variables: Record<string, string> = {
  PWD: "/home",
  SHELL: "bash",
  KOREAN: "한국어",
  NULL: "",
  P: "/usr/lib/x.so.1",
};
const word = (text: string) => expandWord(text, (name) => variables[name], { token: "\\" });

test("each form of a variable gives what a shell would", () => {
  const table: readonly (readonly [text: string, result: string])[] = [
    ["he$PWD-x", "he/home-x"],
    ["'he$PWD'", "he$PWD"],
    ['"he$PWD\\"x"', 'he/home"x'],
    ["he\\$PWD", "he$PWD"],
    ["$", "$"],
    ["$NONE-", "-"],
    ["${KOREAN}${SHELL}", "한국어bash"],
    ["${NULL:-a$PWD}", "a/home"],
    ["${NULL-a}", ""],
    ["${NONE-a}", "a"],
    ["${PWD:+yes}${NULL:+no}${NULL+set}", "yesset"],
    ["${P#/*/}", "lib/x.so.1"],
    ["${P##*/}", "x.so.1"],
    ["${P%.*}", "/usr/lib/x.so"],
    ["${P%%.*}", "/usr/lib/x"],
    ["${P/lib/LIB}", "/usr/LIB/x.so.1"],
    ["${P//s/_}", "/u_r/lib/x._o.1"],
    ["${P/\\//_}", "_usr/lib/x.so.1"],
  ];
  for (const [text, result] of table) assert.equal(word(text), result, text);
});

test("invalid substitutions are refused with the text that contains them", () => {
  const wrong: readonly (readonly [text: string, message: RegExp])[] = [
    ["${PWD", /missing '}'/],
    ["${", /missing '}'/],
    ["${}", /bad substitution/],
    ["${PWD!x}", /unsupported modifier \(!\)/],
    ["${NONE?}", /NONE: is not allowed to be unset/],
    ["${NULL:?it is empty}", /NULL: it is empty/],
    ["'open", /matching single-quote/],
  ];
  for (const [text, message] of wrong) assert.throws(() => word(text), message, text);
});

test("whitespace in a value splits words unless it is quoted", () => {
  const list = { A: "1 2", B: "x" };
  const words = (text: string) => expandWords(text, (name) => list[name as "A"], { token: "\\" });
  assert.deepEqual(words('$A "$A" $B$A'), ["1", "2", "1 2", "x1", "2"]);
});

test("a pathological pattern does not backtrack exponentially", () => {
  const long = { L: "a".repeat(50_000) };
  // With backtracking, this would never return.
  assert.equal(
    expandWord("${L%%*a*a*a*a*a*b}", (name) => long[name as "L"], { token: "\\" }),
    long.L,
  );
});
