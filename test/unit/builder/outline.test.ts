// biome-ignore-all lint/suspicious/noTemplateCurlyInString: they are what is tested.
import assert from "node:assert/strict";
import { test } from "node:test";
import { parseDockerfile } from "../../../src/builder/dockerfile/parse.ts";
import { outlineOf, targetsOf } from "../../../src/builder/outline.ts";
import { globalArgsOf } from "../../../src/builder/plan/globals.ts";
import { planBuild } from "../../../src/builder/plan/plan.ts";

const platform = { os: "linux", architecture: "amd64", variant: "" };

const text = `# VERSION of the base
ARG VERSION=latest
ARG REPO=alpine
# IMAGE is all
ARG IMAGE=\${REPO}:$VERSION
ARG NOT=1
ARG UNUSED=2

# the-base has it all
FROM $IMAGE AS the-base
ARG VERSION
ARG TARGETARCH
ARG URL=http://x/$VERSION
# NOT is again
ARG NOT

# unneeded
FROM alpine AS unneeded
ARG U
RUN --mount=type=secret,id=unneeded true

FROM the-base
ARG VERSION=5
RUN --mount=type=secret,target=/a/b --mount=type=ssh,id=me,required --mount=type=secret,id=x,env=Y true
RUN --mount=type=secret,id=x,required --mount=type=ssh true
`;

async function outline(target: string, given: Readonly<Record<string, string>> = {}) {
  const parsed = parseDockerfile(text);
  const buildArgs = new Map(Object.entries(given));
  const config = Buffer.from('{"os":"linux","architecture":"amd64","rootfs":{"type":"layers","diff_ids":[]}}');
  const image = async () => ({
    id: "",
    reference: "docker.io/library/alpine:latest",
    chain: "",
    platform,
    config,
    layers: [],
    manifest: "",
  });
  const plan = await planBuild(parsed, { request: { target, buildArgs, allow: [] }, platform, image });
  const value = (name: string) => buildArgs.get(name);
  return outlineOf({ parsed, text }, plan, globalArgsOf(parsed, platform, target, value), value);
}

// The expected results of both tests are Docker 28.5's.
test("an outline lists the target's arguments with their values, its secrets and its SSH agents", async () => {
  const whole = await outline("");
  assert.deepEqual(
    whole.args.map(({ name, value, line }) => `${line} ${name}=${value}`),
    ["3 REPO=alpine", "5 IMAGE=alpine:latest", "6 NOT=1", "13 URL=http://x/latest", "23 VERSION=5"],
  );
  assert.deepEqual(whole.secrets, [
    { name: "b", required: false, line: 24 },
    { name: "x", required: false, line: 24 },
  ]);
  assert.deepEqual(whole.agents, [
    { name: "me", required: true, line: 24 },
    { name: "default", required: false, line: 25 },
  ]);
  const base = await outline("the-base", { NOT: "f" });
  assert.deepEqual([base.name, base.description], ["the-base", "has it all"]);
  assert.deepEqual(
    base.args.map(({ name, value, description }) => [name, value, description].join("|")),
    [
      "VERSION|latest|of the base",
      "REPO|alpine|",
      "IMAGE|alpine:latest|is all",
      "URL|http://x/latest|",
      "NOT|f|is again",
    ],
  );
});

test("targets are listed with the descriptions from their comments", () => {
  const found = targetsOf({ parsed: parseDockerfile(text), text });
  const shown = found.map(({ name, description, base, line, last }) => [name, description, base, line, last]);
  assert.deepEqual(shown, [
    ["the-base", "has it all", "$IMAGE", 10, false],
    ["unneeded", "", "alpine", 18, false],
    ["", "", "the-base", 22, true],
  ]);
});

test("a named context replaces the stage of the same name", async () => {
  const parsed = parseDockerfile("FROM alpine AS base\nRUN false\nFROM base\n");
  const namedContexts = new Map([["base", { kind: "image", reference: "scratch" } as const]]);
  const request = { target: "", buildArgs: new Map(), allow: [], namedContexts };
  const { stages } = await planBuild(parsed, { request, platform, image: () => assert.fail("no image is needed") });
  assert.deepEqual(
    stages.map(({ base }) => base.kind),
    ["nothing"],
  );
});
