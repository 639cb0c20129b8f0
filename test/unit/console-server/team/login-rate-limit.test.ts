import assert from "node:assert/strict";
import { test } from "node:test";
import { networkOf } from "../../../../src/console-server/team/login-rate-limit.ts";

test("IPv6 clients share a limit per /64, however their address is compressed", () => {
  assert.equal(networkOf("2001:db8::1"), networkOf("2001:db8::a:b:c:d"));
  assert.notEqual(networkOf("2001:db8::1"), networkOf("2001:db8:0:1::1"));
  assert.equal(networkOf("::ffff:192.0.2.1"), "192.0.2.1");
});
