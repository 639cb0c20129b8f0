import assert from "node:assert/strict";
import { test } from "node:test";
import { BOX_WIDTH, layOutFlows } from "../../../console/flow-layout.ts";
import type { Flow } from "../../../src/base/policy/flows.ts";
import { random } from "../../support/random.ts";

const flow = (from: number, to: number, verdict: Flow["verdict"]): Flow => ({
  caller: { kind: "service", name: `s${from}`, stack: "" },
  callee: { kind: "service", name: `s${to}`, stack: "" },
  network: "app",
  protocol: "tcp",
  port: 80,
  verdict,
  label: "",
  count: 1,
  first: 0,
  last: 0,
});

test("for any graph, boxes do not overlap, each arrow ends at its callee, and refusals are drawn", () => {
  for (let seed = 1; seed <= 40; seed++) {
    const below = random(seed);
    const size = 1 + below(25);
    const flows = Array.from({ length: 1 + below(120) }, () => flow(below(size), below(size), "allowed"));
    const { boxes, edges, width, height } = layOutFlows([...flows, flow(0, size, "refused")]);
    assert.equal(edges.filter(({ tone }) => tone === "refused").length, 1);
    for (const box of boxes) {
      assert.ok(box.x + BOX_WIDTH <= width && box.y >= 0 && box.y + box.height <= height, `seed ${seed}`);
      const overlapping = boxes.filter(
        (one) => one.x === box.x && one.y < box.y + box.height && box.y < one.y + one.height,
      );
      assert.deepEqual(overlapping, [box]);
    }
    for (const { to, path } of edges) {
      const [y = 0, x] = (/ ([\d.]+)H([\d.]+)$/.exec(path) ?? []).slice(1).map(Number);
      const box = boxes.find(({ party }) => party.name === to.name);
      assert.ok(box && (x === box.x || x === box.x + BOX_WIDTH) && y > box.y && y < box.y + box.height, `seed ${seed}`);
    }
  }
});
