/** Naming conventions: exported type names are unique, and only fixed numbers and strings are in upper case. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { test } from "node:test";

const root = resolve(import.meta.dirname, "../../..");
const files = globSync(["src/**/*.ts", "console/**/*.{ts,tsx}"], { cwd: root });
const texts = new Map(files.map((file) => [file, readFileSync(join(root, file), "utf8")]));

/** Every match of a pattern with one group, by file. */
function* matches(pattern: RegExp): Generator<{ file: string; match: RegExpExecArray }> {
  for (const [file, text] of texts) for (const match of text.matchAll(pattern)) yield { file, match };
}

test("a type's name is exported by one file", () => {
  const places = new Map<string, Set<string>>();
  for (const { file, match } of matches(/^export (?:abstract )?(?:interface|type|class) (\w+)/gm)) {
    const name = match[1] ?? "";
    places.set(name, (places.get(name) ?? new Set()).add(file));
  }
  assert.ok(places.size > 500, `found only ${places.size} types`);
  assert.deepEqual(
    [...places].filter(([, where]) => where.size > 1).map(([name, where]) => `${name}: ${[...where].join(", ")}`),
    [],
  );
});

test("fixed numbers and texts are CONSTANTS, lists, tables and functions are not", () => {
  const wrong: string[] = [];
  let seen = 0;
  for (const { file, match } of matches(/^(?:export )?const (\w+)(?:: [^=\n]+)? =\s+(.+)$/gm)) {
    const [, name = "", value = ""] = match;
    const isFixed = /^(?:-?\d|["`].*;$)/.test(value);
    if (!isFixed && !/^[[{/]/.test(value)) continue;
    seen++;
    if (/^[A-Z][A-Z\d_]*$/.test(name) !== isFixed) wrong.push(`${file}: ${name}`);
  }
  assert.ok(seen > 900, `found only ${seen} constants`);
  assert.deepEqual(wrong, []);
});
