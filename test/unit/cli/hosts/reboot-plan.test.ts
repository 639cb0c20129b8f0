import assert from "node:assert/strict";
import { test } from "node:test";
import { outagesOf } from "../../../../src/cli/hosts/reboot-plan.ts";
import { listedService } from "../../../../src/cli/hosts/services.ts";

test("a service is down if no task is elsewhere and none can move", () => {
  const cases = [
    ["db", ["one"], "stays down"],
    ["proxy", ["one", "two"], "stops"],
    ["pair", ["one", "one"], "moves"],
    ["single", ["one"], "moves"],
    ["overlapping", ["one"], "moves"],
  ] as const;
  const services = cases.map(([Name]) =>
    listedService({ ID: Name, Spec: { Name, UpdateConfig: { Order: Name === "overlapping" ? "start-first" : "" } } }),
  );
  const running = cases.flatMap(([serviceId, nodes]) => nodes.map((nodeId) => ({ serviceId, nodeId })));
  const moves = cases.map(([name, , effect]) => ({ task: `${name}.1`, from: "one", to: "", effect, detail: "" }));
  assert.deepEqual(outagesOf("one", { moves }, services, running), { down: ["db"], moving: ["single"] });
});
