/** The rules about data live in one folder, which the other parts of a manager ask through its interface. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

const cwd = join(import.meta.dirname, "../../../src/swarm/manager");

test("the control API, the scheduler, the orchestrator and the dispatcher import only the interface of data/", () => {
  const imports = globSync("*/{control,validation,scheduler,orchestrator,dispatcher}/**/*.ts", { cwd }).flatMap(
    (file) => readFileSync(join(cwd, file), "utf8").match(/(?<=from "[./]+(?:deciding\/)?)data\/[^"]+/g) ?? [],
  );
  assert.deepEqual([...new Set(imports)].sort(), ["data/index.ts", "data/planning.ts"]);
});
