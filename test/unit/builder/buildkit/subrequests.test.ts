import assert from "node:assert/strict";
import { test } from "node:test";
import { handleSubrequest } from "../../../../src/builder/buildkit/subrequests.ts";
import type { BuildRequest } from "../../../../src/builder/types.ts";
import { fakeBuilder } from "../../engine/fakes.ts";

const text = "FROM alpine\nCMD x";
const subrequest = {
  builder: {
    ...fakeBuilder,
    check: async () => ({
      findings: [{ rule: "JSONArgsRecommended" as const, detail: "JSON please", first: 2, last: 3 }],
      error: { message: "no such stage", line: 0 },
    }),
    outline: async () => ({
      name: "app",
      description: "",
      args: [{ name: "A", value: "1", description: "is a", line: 2 }],
      secrets: [],
      agents: [{ name: "default", required: true, line: 3 }],
    }),
    targets: async () => [
      { name: "app", description: "it", base: "alpine", platform: "", line: 1, last: false },
      { name: "", description: "", base: "app", platform: "", line: 4, last: true },
    ],
  },
  request: {} as BuildRequest,
  emit: () => {},
  source: () => ({ name: "Dockerfile", text }),
};
const at = (...lines: number[]) => ({ ranges: lines.map((line) => ({ start: { line }, end: { line } })) });
const data = Buffer.from(text).toString("base64");

// Fields and columns as Docker 28.5 has them.
test("subrequest results have BuildKit's JSON and text formats", async () => {
  const lint = await handleSubrequest("frontend.lint")(subrequest);
  const description =
    "JSON arguments recommended for ENTRYPOINT/CMD to prevent unintended behavior related to OS signals";
  const url = "https://docs.docker.com/go/dockerfile/rule/json-args-recommended/";
  assert.deepEqual(JSON.parse(lint["result.json"] ?? ""), {
    warnings: [{ ruleName: "JSONArgsRecommended", description, url, detail: "JSON please", location: at(2, 3) }],
    sources: [{ filename: "Dockerfile", data, language: "Dockerfile" }],
    buildError: { message: "no such stage", location: {} },
  });
  assert.equal(lint["result.statuscode"], "1");
  const outline = await handleSubrequest("frontend.outline")(subrequest);
  assert.deepEqual(JSON.parse(outline["result.json"] ?? ""), {
    name: "app",
    args: [{ name: "A", value: "1", description: "is a", location: at(2) }],
    ssh: [{ name: "default", required: true, location: at(3) }],
    sources: [data],
  });
  assert.equal(
    outline["result.txt"],
    "TARGET: app\n\nBUILD ARG   VALUE   DESCRIPTION\nA           1       is a\n\nSSH       REQUIRED\ndefault   true\n",
  );
  const targets = await handleSubrequest("frontend.targets")(subrequest);
  assert.deepEqual(JSON.parse(targets["result.json"] ?? ""), {
    targets: [
      { name: "app", description: "it", base: "alpine", location: at(1) },
      { default: true, base: "app", location: at(4) },
    ],
    sources: [data],
  });
  assert.equal(targets["result.txt"], "TARGET    DESCRIPTION\napp       it\n(default) \n");
  assert.match(
    (await handleSubrequest("frontend.subrequests.describe")(subrequest))["result.txt"] ?? "",
    /^outline +1\.0\.0 /m,
  );
  assert.throws(() => handleSubrequest("frontend.other"), /unsupported request frontend\.other/);
});
