/** Guards the bundle that `bin/skeind` runs against changes that would silently increase its memory use. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";

const root = join(import.meta.dirname, "../../..");
const daemon = join(root, "dist/skeind/daemon.js");
execFileSync(join(root, "bin/build"), { stdio: "ignore" });

test("the bundle can be stored with one byte per character", () => {
  assert.deepEqual(readFileSync(daemon, "utf8").match(/[^\0-\x7f].{0,40}/g), null);
});

test("the bundle loads no unused built-in modules", () => {
  const loader = pathToFileURL(join(root, "src/daemon/code-cache.ts"));
  const script = `const { loadWithCodeCache } = await import(${JSON.stringify(loader)});
loadWithCodeCache(${JSON.stringify(daemon)}, "/nowhere");
console.log(process.moduleLoadList.join("\\n"))`;
  const loaded = execFileSync(process.execPath, ["--input-type=module", "-e", script], { encoding: "utf8" });
  assert.match(loaded, /^NativeModule http2$/m);
  assert.equal(/^NativeModule .*undici.*$/m.exec(loaded), null);
});
