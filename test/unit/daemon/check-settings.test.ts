/** `skeind --validate`: the exit status and message for each kind of file. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";

const skeind = new URL("../../../bin/skeind", import.meta.url).pathname;
const dir = mkdtempSync(join(tmpdir(), "skein-validate-"));
after(() => rmSync(dir, { recursive: true, force: true }));

/** From sysexits.h: a service manager does not retry such a start. */
const EX_CONFIG = 78;
const good = '{"debug": true, "labels": ["room=Küche"]}';
const utf16 = Buffer.from(`\ufeff${good}`, "utf16le");

function validate(...args: string[]): { status: number | null; said: string } {
  const { status, stdout, stderr } = spawnSync(skeind, ["--validate", ...args], { cwd: dir, encoding: "utf8" });
  assert.equal(stdout, "");
  return { status, said: stderr };
}

test("a valid file is accepted in UTF-8 and in Windows encodings", () => {
  for (const content of [good, utf16]) {
    writeFileSync(join(dir, "good.json"), content);
    assert.deepEqual(validate("--config-file", "good.json"), { status: 0, said: "configuration OK\n" });
  }
});

test("errors name the file", () => {
  const wrong: readonly (readonly [content: string | Buffer, words: string])[] = [
    ['{"debgu": true}', 'unknown setting "debgu"'],
    ['{"debug": "yes"}', "debug must be true or false"],
    [utf16.subarray(2), "this is not UTF-8: save the file as UTF-8"],
  ];
  for (const [content, words] of wrong) {
    writeFileSync(join(dir, "wrong.json"), content);
    const said = `skeind: wrong.json: ${words}\n`;
    assert.deepEqual(validate("--config-file", "wrong.json"), { status: EX_CONFIG, said });
  }
  writeFileSync(join(dir, "wrong.json"), '{"debug": true');
  const { status, said } = validate("--config-file", "wrong.json");
  assert.equal(status, EX_CONFIG);
  assert.match(said, /^skeind: wrong\.json: .*JSON at position 14/);
});

test("a missing file and a directory are refused", () => {
  for (const [path, words] of [
    ["none.json", "no such file"],
    [dir, "a directory, not a file"],
  ] as const) {
    const said = `skeind: ${path}: ${words}\nskeind: check the path; a file that contains {} selects the defaults\n`;
    assert.deepEqual(validate("--config-file", path), { status: EX_CONFIG, said });
  }
});

test("flags are checked with the file, and nothing is started", () => {
  writeFileSync(join(dir, "good.json"), good);
  const places = ["--data-root", join(dir, "data"), "--run-dir", join(dir, "run"), "--config-file", "good.json"];
  const before = readdirSync(dir);
  assert.equal(validate(...places).status, 0);
  const wrong = validate(...places, "--metrics-addr", "nonsense");
  assert.deepEqual(wrong, {
    status: EX_CONFIG,
    said: 'skeind: --metrics-addr must be ADDRESS:PORT, not "nonsense"\n',
  });
  assert.deepEqual(readdirSync(dir), before);
});
