import assert from "node:assert/strict";
import { test } from "node:test";
import { messageOf } from "../../../src/base/errors.ts";

test("a gRPC error's message lacks its status, and other messages stay whole", () => {
  const error = Object.assign(new Error("2 UNKNOWN: the disk is full"), { code: 2, details: "the disk is full" });
  assert.equal(messageOf(error), "the disk is full");
  assert.equal(messageOf(new Error("2 TASKS: failed")), "2 TASKS: failed");
});
