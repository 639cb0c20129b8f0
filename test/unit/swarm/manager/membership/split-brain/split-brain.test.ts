import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  ClusterSchema,
  ConfigSchema,
  NetworkSchema,
  NodeSchema,
  SecretSchema,
  ServiceSchema,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { SplitDetector } from "../../../../../../src/swarm/manager/membership/split-brain/detector.ts";
import { summarizeState } from "../../../../../../src/swarm/manager/membership/split-brain/summary.ts";
import {
  judgeSplit,
  type SplitEvidence,
  type SplitReport,
} from "../../../../../../src/swarm/manager/membership/split-brain/verdict.ts";
import { ObjectTables } from "../../../../../../src/swarm/store/memory.ts";
import { seedRange } from "../../../../../support/long-form.ts";
import { random } from "../../../../../support/random.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

/** A swarm's history, a peer that forked from some point in it, and a manager that has some prefix of it. */
function generate(seed: number) {
  const next = random(seed);
  const often = () => next(4) > 0;
  const isUserWrite = Array.from({ length: 6 }, () => next(4) === 0);
  const writesUpTo = (revision: number) => isUserWrite.slice(0, revision).filter(Boolean).length;
  const stateAt = (revision: number) => ({ revision: BigInt(revision), digest: String(writesUpTo(revision)) });
  const hasQuorum = next(2) === 0;
  const [forkedAt, ownAt] = [next(7), hasQuorum ? isUserWrite.length : next(7)];
  const evidence: SplitEvidence = {
    report: { hasQuorum: often(), listsPeer: !often(), warns: !often(), fork: often() ? stateAt(forkedAt) : undefined },
    peer: often() ? "member" : next(2) === 0 ? "forcedOut" : "other",
    isAtKnownAddress: often(),
    takesPart: hasQuorum && !often(),
    hasQuorum,
    isListedByQuorum: !often(),
    state: often() ? stateAt(ownAt) : undefined,
  };
  return { evidence, wouldLose: writesUpTo(ownAt) > writesUpTo(forkedAt) };
}

it("steps down only for a member that has left the quorum with every user's write, and otherwise warns", () => {
  const seen = new Set<string>();
  for (const seed of seedRange(20_000, 500_000)) {
    const { evidence, wouldLose } = generate(seed);
    const { hasQuorum, isAtKnownAddress, isListedByQuorum, peer, report, state, takesPart } = evidence;
    const verdict = judgeSplit(evidence);
    seen.add(verdict);
    const check = (holds: unknown, rule: string) => assert.ok(holds, `seed ${seed}: ${verdict}, but ${rule}`);
    const runsApart = peer === "member" && !takesPart && report.hasQuorum && !report.listsPeer;
    const isProven = runsApart && report.fork && isAtKnownAddress && state && (hasQuorum || !isListedByQuorum);
    if (verdict === "stepDown") check(isProven && !wouldLose, "that needs proof and must lose nothing");
    else check(!isProven || wouldLose, "nothing is in doubt");
    if (peer === "member" && takesPart) check(verdict === "none", "a copy of a live member never counts");
    if (peer === "other" && report.fork) check(verdict === "none", "a demoted node's own swarm never counts");
    if (runsApart && hasQuorum && (report.fork || isAtKnownAddress)) check(verdict !== "none", "two swarms run");
    if (peer === "forcedOut" && report.hasQuorum) check(verdict !== "none", "two swarms run");
    if (!report.hasQuorum && !report.warns) check(verdict === "none", "the peer accepts no writes");
    if (peer === "member" && !hasQuorum && !report.fork) check(verdict === "none", "that is an ordinary demotion");
  }
  assert.equal(seen.size, 7);
});

it("the digest changes with what users write, and with nothing else", () => {
  const view = new ObjectTables();
  const digests = new Set<string>();
  const isNew = () => digests.size < digests.add(summarizeState({ revision: 0n, view }).digest).size;
  isNew();
  for (const name of ["created", "updated"]) {
    const object = { id: "x", spec: { annotations: { name } } };
    const writes = [
      () => view.put("cluster", create(ClusterSchema, object)),
      () => view.put("cluster", create(ClusterSchema, { ...object, rootCa: { joinTokens: { worker: name } } })),
      () => view.put("cluster", create(ClusterSchema, { ...object, unlockKeys: [{ key: Buffer.from(name) }] })),
      () => view.put("node", create(NodeSchema, object)),
      () => view.put("service", create(ServiceSchema, object)),
      () => view.put("network", create(NetworkSchema, object)),
      () => view.put("secret", create(SecretSchema, object)),
      () => view.put("config", create(ConfigSchema, object)),
    ];
    for (const write of writes) {
      write();
      assert.ok(isNew(), String(write));
    }
  }
  view.remove("secret", "x");
  assert.ok(isNew());
  view.put("task", create(TaskSchema, { id: "t" }));
  view.put("node", create(NodeSchema, { id: "x", spec: { annotations: { name: "updated" } }, status: { addr: "a" } }));
  assert.ok(!isNew());
});

describe("the detector", () => {
  const a = { nodeId: "a", addr: "a:2377" };

  function setUp({ hasQuorum = true, desiredRole = NodeRole.MANAGER } = {}) {
    const clock = new VirtualClock();
    const view = new ObjectTables();
    const managerStatus = { reachability: RaftMemberStatus_Reachability.UNREACHABLE };
    view.put("node", create(NodeSchema, { id: "a", spec: { desiredRole }, managerStatus }));
    const store = { revision: 9n, view };
    const forked: SplitReport = { hasQuorum: true, listsPeer: false, warns: false, fork: summarizeState(store) };
    const peers = new Map<string, SplitReport | Error>();
    const seen = { steppedDown: [] as string[], copies: 0, calls: 0, isSuspect: true };
    const detector = new SplitDetector({
      forks: { forkOf: () => undefined, removed: [] },
      members: () => [
        { ...a, suspect: seen.isSuspect },
        { nodeId: "c", addr: "c:2377", suspect: false },
      ],
      store: () => (hasQuorum ? store : undefined),
      readCopy: async () => ({ ...store, revision: 9n + BigInt(++seen.copies) }),
      hasLeader: () => hasQuorum,
      confirmQuorum: async () => hasQuorum,
      exchange: async ({ nodeId }) => {
        seen.calls++;
        const report = peers.get(nodeId) ?? new Error("unreachable");
        if (report instanceof Error) throw report;
        return report;
      },
      stepDown: ({ nodeId }) => seen.steppedDown.push(nodeId),
      clock,
      log: nullLogger,
    });
    return { clock, detector, forked, peers, seen };
  }

  it("calls no manager in a healthy swarm", async () => {
    const { clock, seen } = setUp();
    seen.isSuspect = false;
    await clock.advanceAsync(60_000);
    assert.equal(seen.calls, 0);
  });

  it("steps down once for a member, and never for one that is being demoted", async () => {
    for (const desiredRole of [NodeRole.MANAGER, NodeRole.WORKER]) {
      const { clock, forked, peers, seen } = setUp({ desiredRole });
      peers.set("a", forked);
      await clock.advanceAsync(10_000);
      assert.deepEqual(seen.steppedDown, desiredRole === NodeRole.MANAGER ? ["a"] : []);
    }
  });

  it("only warns of a caller, until it stops calling, and not at all if the original responds", async () => {
    const { clock, detector, forked, peers, seen } = setUp();
    const call = async () => {
      await detector.respond({ nodeId: "a", addr: "spare" }, forked);
      await clock.advanceAsync(3_000);
      return detector.warnings.join();
    };
    assert.match(await call(), /\(spare\) was recreated/);
    await clock.advanceAsync(40_000);
    assert.deepEqual(detector.warnings, []);
    peers.set("a", { hasQuorum: false, listsPeer: true, warns: false });
    assert.equal(await call(), "");
    assert.deepEqual(seen.steppedDown, []);
  });

  it("without a quorum, waits while another one lists this manager, and copies the store once", async () => {
    const { clock, forked, peers, seen } = setUp({ hasQuorum: false });
    peers.set("a", forked).set("c", { hasQuorum: true, listsPeer: true, warns: false });
    await clock.advanceAsync(100_000);
    assert.deepEqual([seen.steppedDown, seen.copies], [[], 1]);
    peers.delete("c");
    await clock.advanceAsync(3_000);
    assert.deepEqual(seen.steppedDown, ["a"]);
  });

  it("accepts a demotion only from managers that respond and have not forked", async () => {
    const { clock, detector, forked, peers } = setUp({ hasQuorum: false });
    assert.equal(await detector.isOwnSwarm([a]), false);
    peers.set("a", { ...forked, fork: { revision: 1n, digest: "older" } });
    assert.equal(await detector.isOwnSwarm([a]), false);
    peers.set("a", { ...forked, fork: undefined });
    // Until the warning has expired.
    await clock.advanceAsync(40_000);
    assert.equal(await detector.isOwnSwarm([a]), true);
  });
});
