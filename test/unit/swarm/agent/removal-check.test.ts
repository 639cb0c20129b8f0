import assert from "node:assert/strict";
import { test } from "node:test";
import { GrpcError, status } from "../../../../src/base/grpc/grpc.ts";
import { confirmRemoval } from "../../../../src/swarm/agent/removal-check.ts";
import { removalRefusal } from "../../../../src/swarm/status/removal.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const responses = {
  accepts: new GrpcError(status.INVALID_ARGUMENT, "invalid session"),
  /** As after the restore of a backup from before the node's join. */
  lacks: new GrpcError(status.NOT_FOUND, "node not registered"),
  refuses: removalRefusal("n1"),
  refusesOther: removalRefusal("n2"),
  down: new GrpcError(status.UNAVAILABLE, "no connection"),
  proves: new GrpcError(status.UNAVAILABLE, "the certificate was rejected"),
};
type Response = keyof typeof responses;

/** Each manager gives the first of its responses for ten seconds, and the last one afterwards. */
async function check(...managers: Response[][]) {
  const clock = new VirtualClock();
  const began = clock.steady();
  const responseOf = (addr: string) => managers[Number(addr)]?.at(clock.steady() - began < 10_000 ? 0 : -1) ?? "down";
  const confirmed = confirmRemoval(
    {
      nodeId: "n1",
      clock,
      remotes: { peers: () => managers.map((_, at) => ({ nodeId: `m${at}`, addr: `${at}` })) },
      connect: (addr) =>
        ({ client: () => ({ heartbeat: () => Promise.reject(responses[responseOf(addr)]) }), close() {} }) as never,
      provesRemoval: async (addr) => responseOf(addr) === "proves",
    },
    new AbortController().signal,
  ).then((isRemoved) => ({ isRemoved, waited: clock.steady() > began }));
  await clock.advanceAsync(60_000);
  return confirmed;
}

test("a removal holds at once if all managers agree, and later if some are down", async () => {
  assert.deepEqual(await check(["refuses"], ["proves"]), { isRemoved: true, waited: false });
  assert.deepEqual(await check(["proves"], ["down"]), { isRemoved: true, waited: true });
});

test("the other side of a split is overruled by a manager that accepts the node, even after an election", async () => {
  assert.equal((await check(["refuses"], ["accepts"], ["down"])).isRemoved, false);
  assert.equal((await check(["proves"], ["down", "accepts"])).isRemoved, false);
});

test("neither silence nor a store without the node removes it", async () => {
  for (const response of ["down", "lacks", "refusesOther"] as const)
    assert.equal((await check([response])).isRemoved, false, response);
});
