import assert from "node:assert/strict";
import { test } from "node:test";
import { type PortProbeRequest, probeKey } from "../../../../src/base/net/port-probe.ts";
import { answerJoinProbe } from "../../../../src/swarm/manager/serving/server/join-probe.ts";
import { probeJoin } from "../../../../src/swarm/node/join-probe.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const OWN = "192.168.1.2";
const ROUTER = "198.51.100.1";
const admitted = { admitsNat: true, natObstacle: "" };

/** `passing` has the probes that arrive: "out" from the host, "in" to it, and "reply" to it from WireGuard's port. */
async function probe(passing: string, seen: string, terms = admitted): Promise<boolean> {
  const passed: string[] = [];
  const probePorts = async ({ self, sends }: PortProbeRequest) => {
    for (const { to, channel } of sends)
      if (passing.includes(self === 0 ? "out" : channel === "wireguard" ? "in" : "reply"))
        passed.push(probeKey(self, to, channel));
    return { address: "", dataPathAddress: "203.0.113.1", wireguardObstacle: "", passed };
  };
  const channel = { client: () => ({ probeJoin: (request: never) => answerJoinProbe(request, seen, probePorts) }) };
  const clock = new VirtualClock();
  const hostAddresses = { all: () => [OWN] } as never;
  const options = { executor: { probePorts }, hostAddresses, clock, signal: new AbortController().signal };
  const result = probeJoin(channel as never, { advertiseAddr: `${OWN}:2377` } as never, terms, options);
  result.catch(() => {});
  await clock.advanceAsync(20_000);
  return await result;
}

test("a host that only dials out joins as a node behind NAT, if replies reach it", async () => {
  assert.equal(await probe("out in", ROUTER), false);
  assert.equal(await probe("out", ROUTER), true);
  assert.equal(await probe("out reply", OWN), true);
  await assert.rejects(probe("out", OWN), /blocked from the manager \S+ to this host \S+ Allow it/);
});

test("it is refused if it cannot reach the leader's port, or if the swarm cannot take it", async () => {
  await assert.rejects(
    probe("", ROUTER),
    /blocked from this host \S+ to the manager \S+ Open it on all nodes that are not/,
  );
  await assert.rejects(
    probe("out", ROUTER, { admitsNat: false, natObstacle: "upgrade old" }),
    /behind NAT: upgrade old$/,
  );
  await assert.rejects(probe("out", ROUTER, { admitsNat: false, natObstacle: "" }), /and join again$/);
});
