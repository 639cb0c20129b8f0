import assert from "node:assert/strict";
import { test } from "node:test";
import { GrpcError, status } from "../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { Reachability } from "../../../../src/swarm/node/reachability.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

test("an address test is repeated until the manager responds, even if only that it cannot test", async () => {
  const codes = [status.DEADLINE_EXCEEDED, status.UNAVAILABLE, status.UNIMPLEMENTED];
  let calls = 0;
  const dialBack = () => Promise.reject(new GrpcError(codes[calls++] ?? status.UNKNOWN, "no result"));
  const identity = { connect: () => ({ client: () => ({ dialBack }), close() {} }) };
  const member = { identity, agent: { managerAddr: "127.0.0.2:2377" }, remotes: { peers: () => [] } };
  const clock = new VirtualClock();
  const hostAddresses = { lastBound: () => "127.0.0.1" } as never;
  const options = { addr: "127.0.0.1:2377", hostAddresses, clock, log: nullLogger };
  await new Reachability(member as never, options, new AbortController().signal).test();
  await clock.advanceAsync(300_000);
  assert.equal(calls, 3);
});
