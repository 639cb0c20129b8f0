/** .dockerignore matching, with moby's test cases. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { decodeText } from "../../../../src/base/text-encoding.ts";
import { ignoreLines, Patterns } from "../../../../src/builder/files/patterns.ts";
import { raw, rawOf } from "../../../../src/runtime/paths/byte-paths.ts";

/** Returns whether a path is excluded, matching directory by directory as a tree walk does. */
function ignored(text: string, path: string): boolean {
  const patterns = new Patterns(ignoreLines(text));
  let inherited: readonly boolean[] | undefined;
  let matched = false;
  const parts = path.split("/");
  for (let depth = 1; depth <= parts.length; depth++) {
    ({ matched, inherited } = patterns.match(rawOf(parts.slice(0, depth).join("/")), inherited));
  }
  return matched;
}

test("each pattern excludes the same paths as in Docker", () => {
  const table: readonly (readonly [lines: string, path: string, ignored: boolean])[] = [
    ["**", "file", true],
    ["**/", "dir/file", true],
    ["**/file", "file", true],
    ["**/file", "dir/dir/file", true],
    ["**/dir2/*", "dir/dir2/file", true],
    ["**/*.txt", "a/b.txt", true],
    ["*.txt", "a/b.txt", false],
    ["dir/**", "dir/dir2/file", true],
    ["dir/**", "dirx/file", false],
    ["dir", "dir/file", true],
    ["/dir/", "dir/file", true],
    ["./dir/../x", "x", true],
    ["a?c", "abc", true],
    ["a?c", "a/c", false],
    ["[a-c]x", "bx", true],
    ["[^a-c]x", "bx", false],
    ["a.c", "abc", false],
    ["a\\*b", "a*b", true],
    ["a\\*b", "axb", false],
    ["*.md\n!README.md", "README.md", false],
    ["*.md\n!README.md", "other.md", true],
    ["*\n!dir/keep", "dir/keep", false],
    ["*\n!dir/keep", "dir/other", true],
    ["!a\na", "a", true],
    ["# dir\n  spaced  ", "spaced", true],
    ["#dir", "#dir", false],
    ["**/node_modules", "a/b/node_modules/c/d", true],
    ["dir/*\n!dir/sub", "dir/sub/file", false],
    ["x(1)", "x(1)", true],
    ["über*", "übermut", true],
    ["a?c", "aéc", true],
    ["a??c", "aéc", false],
    ["?", "😀", true],
    ["[äö]", "ö", true],
    ["[äö]*", "ü", false],
    ["[^ä]", "ü", true],
    ["[😀-😏]x", "😉x", true],
    ["\\é", "é", true],
    ["[a\\]-]", "]", true],
    ["[a-]", "-", true],
    ["a.*", "abc", false],
    ["a**b", "a/x/b", true],
  ];
  for (const [lines, path, wanted] of table) assert.equal(ignored(lines, path), wanted, `${lines} | ${path}`);
});

test("a malformed pattern is refused", () => {
  assert.throws(() => ignored("!", "x"), /illegal exclusion pattern/);
  assert.throws(() => ignored("[a", "x"), /syntax error in pattern/);
});

test("a byte that is not UTF-8 is one character of a name", () => {
  assert.equal(new Patterns(["a?c"]).match(raw`a\xe9c`).matched, true);
});

test("lines are UTF-8 or marked UTF-16; anything else is refused outside comments", () => {
  const lines = (bytes: Buffer) => ignoreLines(decodeText(bytes));
  assert.deepEqual(lines(Buffer.from("\ufeffé\r\n😀", "utf16le").swap16()), ["é", "😀"]);
  assert.deepEqual(lines(Buffer.concat([Buffer.from("# é\n", "latin1"), Buffer.from("é\ufffd")])), ["é\ufffd"]);
  assert.throws(() => lines(Buffer.from("a\né", "latin1")), /line 2: invalid UTF-8/);
  assert.throws(() => lines(Buffer.from("secret\n", "utf16le")), /line 1: NUL character/);
});

test("matching many stars does not take exponential time", () => {
  // With backtracking, this would never return.
  assert.equal(ignored(`${"*a".repeat(30)}b`, "a".repeat(4000)), false);
});
