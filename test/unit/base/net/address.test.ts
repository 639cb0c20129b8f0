import assert from "node:assert/strict";
import { test } from "node:test";
import { canonicalMac } from "../../../../src/base/net/address.ts";

test("a MAC address has three notations, which cannot be mixed", () => {
  for (const text of ["02:42:AC:11:00:0a", "02-42-ac-11-00-0A", "0242.ac11.000a"]) {
    assert.equal(canonicalMac(text), "02:42:ac:11:00:0a");
  }
  for (const text of ["", "02:42-ac:11:00:0a", "0242ac11000a", "2:42:ac:11:0:a", "02:42:ac:11:00:0a:00:00"]) {
    assert.equal(canonicalMac(text), undefined, text);
  }
});
