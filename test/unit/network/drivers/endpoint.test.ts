import assert from "node:assert/strict";
import { test } from "node:test";
import { parseEndpointOptions } from "../../../../src/network/drivers/endpoint.ts";

const prefix = "com.docker.network.endpoint.";

test("options of an endpoint: the name and the sysctls of its device", () => {
  assert.deepEqual(parseEndpointOptions(undefined), {});
  assert.deepEqual(parseEndpointOptions({ other: "x" }), {});
  assert.deepEqual(
    parseEndpointOptions({
      [`${prefix}ifname`]: "front0",
      [`${prefix}sysctls`]: "net.ipv4.conf.IFNAME.log_martians=1,net.ipv6.conf.ifname.accept_ra=2",
    }),
    {
      ifName: "front0",
      sysctls: { "net.ipv4.conf.IFNAME.log_martians": "1", "net.ipv6.conf.IFNAME.accept_ra": "2" },
    },
  );
});

test("invalid endpoint options are refused by name", () => {
  for (const name of ["lo", "a/b", "a b", "..", "more-than-15-letters"]) {
    assert.throws(() => parseEndpointOptions({ [`${prefix}ifname`]: name }), /endpoint\.ifname/, name);
  }
  for (const text of ["net.ipv4.conf.eth0.log_martians=1", "kernel.x.y.IFNAME.z=1", "net.ipv4.conf.IFNAME.x"]) {
    assert.throws(
      () => parseEndpointOptions({ [`${prefix}sysctls`]: text }),
      /unrecognised network interface sysctl/,
      text,
    );
  }
});
