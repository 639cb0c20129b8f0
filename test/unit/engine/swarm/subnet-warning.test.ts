/** The subnets that the creation of a swarm network warns of. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { subnetWarning } from "../../../../src/engine/swarm/subnet-warning.ts";

test("a subnet gets a warning if it has a node's address, or reserved ones", () => {
  const nodes = [create(NodeSchema, { description: { hostname: "one" }, status: { addr: "192.0.2.7" } })];
  assert.match(subnetWarning(["192.0.2.0/24"], nodes), /contains the address of one,/);
  assert.match(subnetWarning(["127.0.0.0/24"], nodes), /overlaps the loopback addresses/);
  assert.equal(subnetWarning(["192.0.2.128/25", "fd00::/64", ""], nodes), "");
});
