import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { bundledFiles, npmNotices, renderNotices } from "../../../packaging/notices.ts";

const root = join(import.meta.dirname, "../../..");

test("the notices cover the bundles of the daemon, the CLI and the console, and no build tool", () => {
  execFileSync(join(root, "bin/build"), { stdio: "ignore" });
  const notices = npmNotices(root, bundledFiles(root));
  const names = notices.map(({ title }) => title.split(" ")[0]);
  const { dependencies } = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  const notBundled = Object.keys(dependencies).filter((name) => !names.includes(name));
  assert.deepEqual(notBundled, ["@bufbuild/buf", "@bufbuild/protoc-gen-es", "esbuild", "koffi"]);
  assert.ok(names.includes("streamx"), "indirect dependencies are included");
  for (const { title, text } of notices) {
    assert.match(title, /^\S+ \d\S* \(.*(?:MIT|ISC|BSD|Apache-2\.0).*\)$/, "the license is a permissive one");
    assert.match(text, /copyright/i, title);
  }
  // This package has no license file, and its varint code is under Google's BSD license.
  const protobuf = notices.find(({ title }) => title.startsWith("@bufbuild/protobuf "));
  assert.match(protobuf?.text ?? "", /^Copyright 2008 Google Inc\.[\s\S]*Redistributions in binary form/m);
});

test("a nested package gets its own notice, and a package without license text is refused", (t) => {
  const tree = mkdtempSync(join(tmpdir(), "skein-notices-"));
  t.after(() => rmSync(tree, { recursive: true }));
  const manifest = (name: string) => JSON.stringify({ name, version: "1.0.0", license: "MIT" });
  for (const [path, text] of Object.entries({
    "node_modules/a/package.json": manifest("a"),
    "node_modules/a/LICENSE.md": "license of a",
    "node_modules/a/NOTICE": "notice of a",
    "node_modules/a/node_modules/@s/b/package.json": manifest("@s/b"),
    "node_modules/a/node_modules/@s/b/LICENSE": "license of b",
    "node_modules/c/package.json": manifest("c"),
    "node_modules/c/index.js": "// no license\n",
  })) {
    mkdirSync(dirname(join(tree, path)), { recursive: true });
    writeFileSync(join(tree, path), text);
  }
  const files = ["src/main.ts", "node_modules/a/x.js", "node_modules/a/y.js", "node_modules/a/node_modules/@s/b/z.js"];
  const [, ...sections] = renderNotices(npmNotices(tree, files)).split(/^=+$/m);
  assert.deepEqual(
    sections.map((part) => part.trim()),
    ["@s/b 1.0.0 (MIT)", "license of b", "a 1.0.0 (MIT)", "license of a\n\nnotice of a"],
  );
  assert.throws(() => npmNotices(tree, ["node_modules/c/index.js"]), /license text of node_modules\/c/);
});
