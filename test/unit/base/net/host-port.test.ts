import assert from "node:assert/strict";
import { test } from "node:test";
import { formatHostPort, hostOfAddress, isPort, splitHostPort } from "../../../../src/base/net/host-port.ts";

test("formatting and splitting are inverses", () => {
  for (const [text, host] of [
    ["10.0.0.1:80", "10.0.0.1"],
    ["db.example:80", "db.example"],
    ["[fd00::1]:80", "fd00::1"],
    ["[fe80::1%eth0]:80", "fe80::1%eth0"],
    [":80", ""],
  ] as const) {
    assert.deepEqual(splitHostPort(text), { host, port: 80 });
    assert.equal(formatHostPort({ host, port: 80 }), text);
    assert.equal(hostOfAddress(text), host);
  }
});

test("the port is optional", () => {
  assert.deepEqual(splitHostPort("db"), { host: "db", port: undefined });
  assert.deepEqual(splitHostPort("[::1]"), { host: "::1", port: undefined });
});

test("malformed addresses are rejected", () => {
  for (const text of ["::1", "a:", "a:b", "a:-1", "a:1:2", "[::1", "[]:1", "[::1]80", "a]:1"]) {
    assert.equal(splitHostPort(text), undefined, text);
  }
});

test("a gRPC peer's IPv6 address has no brackets", () => {
  assert.equal(hostOfAddress("::ffff:10.0.0.1:4000"), "::ffff:10.0.0.1");
  assert.equal(hostOfAddress("fd00::1:4000"), "fd00::1");
});

test("ports range from 1 to 65535", () => {
  assert.deepEqual([undefined, 0, 1, 65_535, 65_536].map(isPort), [false, false, true, true, false]);
});
