/** The rules about data live in one folder, which the other parts of a manager ask through its interface. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

const cwd = join(import.meta.dirname, "../../../src/swarm/manager");

test("the control API, the orchestrator and the dispatcher import only the interface of volumes/", () => {
  const imports = globSync("*/{control,orchestrator,dispatcher}/**/*.ts", { cwd }).flatMap(
    (file) => readFileSync(join(cwd, file), "utf8").match(/(?<=from "(?:\.\.|[./]+deciding)\/)volumes\/[^"]+/g) ?? [],
  );
  assert.deepEqual([...new Set(imports)].sort(), ["volumes/index.ts"]);
});
