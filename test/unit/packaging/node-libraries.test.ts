import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { isTooNew, neededGlibc, neededLibraries } from "../../../packaging/glibc.ts";

const packaged = (path: string) => readFileSync(new URL(`../../../packaging/${path}`, import.meta.url), "utf8");

test("the packages depend on every library that the bundled Node.js needs", () => {
  const node = readFileSync(process.execPath);
  assert.ok(!isTooNew(neededGlibc(node)));
  // libstdc++ itself depends on libgcc.
  const libraries = neededLibraries(node).filter((soname) => soname !== "libgcc_s.so.1");
  assert.ok(libraries.length > 0);
  for (const soname of libraries) {
    assert.ok(packaged("debian/control").includes(` ${soname.replace(".so.", "")},`), soname);
    assert.ok(packaged("rpm/skein.spec").includes(` ${soname}()(64bit)`), soname);
  }
});
