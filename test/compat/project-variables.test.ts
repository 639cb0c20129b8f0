/** The labels in which `skein deploy` has recorded a project's variables and repository. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { recordedPlace } from "../../src/cli/deploy/repository.ts";
import { decodeVariableRecord } from "../../src/cli/deploy/variables.ts";

test("the variables of the last release keep their names and files", () => {
  const labels = JSON.parse(readFileSync(new URL("fixtures/project-variables-1.json", import.meta.url), "utf8"));
  const { origins, envFiles } = decodeVariableRecord(labels);
  assert.deepEqual([{ ...origins }, { ...envFiles }], [{ PASSWORD: ".env", TAG: "" }, { "app.env": ["TOKEN"] }]);
});

test("the repository of the last release keeps its name and path", () => {
  const labels = JSON.parse(readFileSync(new URL("fixtures/project-repository-1.json", import.meta.url), "utf8"));
  assert.equal(recordedPlace(labels), "shop in the repository ann/site");
});
