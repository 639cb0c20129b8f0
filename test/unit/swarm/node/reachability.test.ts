import assert from "node:assert/strict";
import { test } from "node:test";
import { GrpcError, status } from "../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { listenForProofs } from "../../../../src/base/net/address-proof.ts";
import { GOSSIP_PORT } from "../../../../src/base/net/tcp-probe.ts";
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
  const options = { addr: "127.0.0.1:2377", hostAddresses, clock, log: nullLogger, onReached: assert.fail };
  await new Reachability(member as never, options, new AbortController().signal).test();
  await clock.advanceAsync(300_000);
  assert.equal(calls, 3);
});

test("an unreached node is tested until a manager reaches it, and no later problem changes that", async () => {
  await using _gossip = await listenForProofs({ host: "127.91.0.1", port: GOSSIP_PORT });
  let reachesHost = false;
  const events: string[] = [];
  const dialBack = async () => ({ seen: "192.0.2.1", reachesHost, reachesSeen: false });
  const identity = { connect: () => ({ client: () => ({ dialBack }), close() {} }) };
  const agent = { managerAddr: "192.0.2.9:2377", restartSession: () => events.push("described") };
  const member = { identity, agent, remotes: { peers: () => [] } };
  const hostAddresses = { lastBound: () => "127.91.0.1" } as never;
  const onReached = () => events.push("stored");
  const clock = new VirtualClock();
  const options = { addr: "192.0.2.1:2377", hostAddresses, clock, log: nullLogger, unreached: true, onReached };
  const reachability = new Reachability(member as never, options, new AbortController().signal);
  const states: boolean[] = [];
  for (reachesHost of [false, true, false]) {
    await reachability.test();
    states.push(reachability.isUnreached);
  }
  assert.deepEqual(states, [true, false, false]);
  assert.deepEqual(events, ["stored", "described"]);
});
