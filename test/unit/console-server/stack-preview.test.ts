/** What the preview of a stack file counts as a difference, and which of the CLI's warnings it keeps. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { comparableSpec, differingPaths } from "../../../src/base/stacks/specs.ts";
import { cliWarnings } from "../../../src/console-server/stacks/compare.ts";

test("the order of variables is a difference only if it changes a value", () => {
  const specOf = (Env: string[]) => comparableSpec({ TaskTemplate: { ContainerSpec: { Env } } });
  assert.deepEqual(differingPaths(specOf(["PW=x", "A1=2", "A=1"]), specOf(["A1=2", "A=1", "PW=x"])), []);
  assert.notDeepEqual(differingPaths(specOf(["A=2", "A=1"]), specOf(["A=1", "A=2"])), []);
});

test("the CLI's notice about a registry is shown once for an image, and not if the managers pin it", () => {
  const notice = (image: string) => [
    `image ${image} could not be accessed on a registry to record`,
    `its digest. Each node will access ${image} independently,`,
    "possibly leading to different nodes running different",
    "versions of the image.",
  ];
  const images = ["built:1", "absent:1", "absent:1", "built:1"];
  const services = images.map((Image, at) => ({
    ...{ name: `s${at}`, changed: true, warnings: [], isImagePinned: Image === "built:1" },
    after: { TaskTemplate: { ContainerSpec: { Image } } },
  }));
  const other = "Ignoring unsupported options: build";
  const warnings = [other, ...images.flatMap(notice)];
  assert.deepEqual(cliWarnings({ services, warnings }), [other, ...notice("absent:1")]);
});
