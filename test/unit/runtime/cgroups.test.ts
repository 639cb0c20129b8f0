/** The cgroup paths passed to OCI runtimes, and the resulting directories. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { cgroupOf, cgroupLocation, cgroupsPath } from "../../../src/runtime/cgroups.ts";

const places = [
  [{}, "", "/skein/id", "/skein/id"],
  [{}, "own", "/skein/own/id", "/skein/own/id"],
  [{}, "/own", "/own/id", "/own/id"],
  [{ cgroupParent: "mine.slice" }, "", "/mine.slice/id", "/mine.slice/id"],
  [{ cgroupDriver: "systemd" }, "", "system.slice:docker:id", "/system.slice/docker-id.scope"],
  [
    { cgroupDriver: "systemd", cgroupParent: "apps.slice" },
    "apps-web-eu.slice",
    "apps-web-eu.slice:docker:id",
    "/apps.slice/apps-web.slice/apps-web-eu.slice/docker-id.scope",
  ],
  [{ cgroupDriver: "systemd" }, "-.slice", "-.slice:docker:id", "/docker-id.scope"],
] as const;

for (const [asked, own, path, directory] of places) {
  test(`${JSON.stringify(asked)}, --cgroup-parent ${own || "not given"}: ${path}`, () => {
    const actual = cgroupsPath(cgroupLocation(asked), "id", own);
    assert.equal(actual, path);
    assert.equal(cgroupOf(actual), directory);
  });
}

test("the systemd driver accepts only slices", () => {
  for (const parent of ["/own", "own", ".slice", "own.scope"]) {
    assert.throws(() => cgroupsPath(cgroupLocation({ cgroupDriver: "systemd" }), "id", parent), /xxx\.slice/);
  }
});
