import assert from "node:assert/strict";
import { test } from "node:test";
import { pinText } from "../../../../src/swarm/volumes/slot-texts.ts";

test("the pin of a project's service is not put down to a label, which its file may lack", () => {
  const text = (slot: object) => pinText({ pinnedBy: ["label"], ...slot } as never, { pin: "pinned" } as never);
  assert.deepEqual([text({}), text({ isFromCompose: true })], ["by label", "by skein deploy"]);
});
