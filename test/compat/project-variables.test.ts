/** The labels in which `skein deploy` has recorded a project's variables. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { decodeVariableRecord } from "../../src/cli/deploy/variables.ts";

test("the variables of the last release keep their names and files", () => {
  const labels = JSON.parse(readFileSync(new URL("fixtures/project-variables-1.json", import.meta.url), "utf8"));
  const { origins, envFiles } = decodeVariableRecord(labels);
  assert.deepEqual([{ ...origins }, { ...envFiles }], [{ PASSWORD: ".env", TAG: "" }, { "app.env": ["TOKEN"] }]);
});
