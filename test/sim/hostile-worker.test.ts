/** A former holder of a database's volume reports whatever it likes. Nothing on another node may change. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { copyFindings } from "../../src/diagnostics/health/copy-findings.ts";
import type { CopyReport } from "../../src/swarm/volumes/transfers.ts";
import { isLong } from "../support/long-form.ts";
import { isUp } from "./invariants/observer.ts";
import { inject } from "./scenario/faults.ts";
import { DATABASE, DatabaseWorld, database, VOLUME } from "./volume-moves/database.ts";

const pass = (world: DatabaseWorld, seconds: number) => world.cluster.time.advanceAsync(seconds * 1000);
const pins = (world: DatabaseWorld) => world.swarm.pins;
const findings = (world: DatabaseWorld) =>
  copyFindings(world.cluster.view.all("node"), pins(world)).map(({ code, name }) => `${code} ${name}`);
const repin = (world: DatabaseWorld, node: string) =>
  world.call("POST", `/skein/v1/services/${DATABASE}/repin?slot=1&node=${node}`);

async function moveTo(world: DatabaseWorld, node: string): Promise<void> {
  await world.move(node);
  await world.settle();
  await world.until("it runs there", () => world.pinnedTo === node && world.isRunning());
}

/** The managers ask a node for its reports when it connects. */
async function reconnect(world: DatabaseWorld): Promise<void> {
  inject(world.cluster, { fault: "daemon restart", host: "w1", seconds: 20 });
  await pass(world, 35);
}

/** The managers are backed up, and the database then moves from w1 to w2. */
function afterMove(
  seed: number,
  play: (world: DatabaseWorld) => Promise<void>,
  before?: (world: DatabaseWorld) => unknown,
) {
  return DatabaseWorld.run(seed, { a: { ...database, constraint: "node.hostname==w1" } }, async (world) => {
    await world.perform({ do: "edit and deploy", service: "a", change: { constraint: undefined as never } });
    await pass(world, 12);
    await before?.(world);
    await world.perform({ do: "back up" });
    await moveTo(world, "w2");
    await play(world);
  });
}

const databaseState = (world: DatabaseWorld) => ({
  pins: pins(world).map(({ nodeId, dataId, generation, displaced }) => ({ nodeId, dataId, generation, displaced })),
  running: world
    .tasksOf(DATABASE)
    .filter(isUp)
    .map(({ id }) => id),
  retired: world.disk("w2").old.length,
});

function claim(world: DatabaseWorld, change: Partial<CopyReport>): void {
  const record = world.disk("w1").recordOf(VOLUME) ?? assert.fail();
  world.disk("w1").syncCopies = async () => [{ ...record, tombstone: false, sealed: false, ...change }];
}

/** Makes w1 invent its reports from all that it has ever been sent. Returns the number of reports so far. */
function reportAnything(world: DatabaseWorld): () => number {
  const pick = <T>(...values: T[]) => values[Math.floor(world.cluster.random() * values.length)] as T;
  const disk = world.disk("w1");
  const { dataId, proof = "" } = disk.recordOf(VOLUME) ?? assert.fail();
  const proofs = ["forged", proof];
  const moveId = pins(world)[0]?.commitId ?? "";
  let reports = 0;
  const learn = (request: object) => {
    reports++;
    for (const [, found = ""] of JSON.stringify(request).matchAll(/"proof":"([^"]+)"/g)) proofs.push(found);
  };
  disk.syncCopies = async (request) => {
    learn(request);
    return Array.from({ length: pick(1, 2, 3) }, () => ({
      name: pick(VOLUME, VOLUME, "other"),
      dataId: pick(dataId, dataId, "other"),
      generation: pick(0, 1, 2, 3, 99, 2 ** 32 - 1),
      tombstone: pick(false, true),
      sealed: pick(false, true),
      proof: pick(...proofs),
    }));
  };
  disk.unfinished = async () =>
    Array.from({ length: 4 }, (_, index) => ({
      id: pick(moveId, `invented${reports}-${index}`, "../x"),
      volumes: [VOLUME],
      role: pick("source" as const, "target" as const),
      peerNodeId: pick("w2", "w2", "w1", "m1", "", "unknown"),
    }));
  disk.end = async (request) => {
    learn(request);
    return pick("committed", "aborted");
  };
  return () => reports;
}

test("arbitrary reports of a former holder change nothing on another node", async () => {
  for (let seed = 1; seed <= (isLong ? 40 : 2); seed++) {
    await afterMove(seed, async (world) => {
      const before = databaseState(world);
      const countReports = reportAnything(world);
      for (let round = 0; round < 4; round++) {
        await reconnect(world);
        assert.deepEqual(databaseState(world), before);
      }
      assert.ok(countReports() > 8);
      inject(world.cluster, { fault: "power loss", host: "w2", seconds: 80 });
      await reconnect(world);
      await reconnect(world);
      assert.deepEqual(databaseState(world).pins, before.pins, "nor while that node is down");
      await world.isServed();
    });
  }
});

test("a claim without proof is an error until repin rejects it", () =>
  afterMove(1, async (world) => {
    const before = databaseState(world);
    claim(world, { generation: 3 });
    await reconnect(world);
    assert.deepEqual(findings(world), ["volume-claim-unproven w1"]);
    await repin(world, "w2");
    assert.deepEqual([findings(world), databaseState(world)], [[], before]);
  }));

test("a former holder does not inherit the pin of a node that is removed", () =>
  afterMove(2, async (world) => {
    world.cluster.host("w2").suffer("power loss", 1e9);
    await world.call("DELETE", "/nodes/w2?force=1");
    const disk = world.disk("w1");
    claim(world, {});
    disk.unfinished = async () => [
      { id: pins(world)[0]?.commitId ?? "", volumes: [VOLUME], role: "target", peerNodeId: "" },
    ];
    disk.end = async ({ identities }) => {
      claim(world, { ...identities?.volumes[0] });
      return "committed";
    };
    await reconnect(world);
    assert.deepEqual([world.pinnedTo, findings(world)], ["w2", ["volume-claim-unproven w1"]]);
  }));

test("a transfer that a node invents and never ends does not block another node's move", () =>
  afterMove(3, async (world) => {
    world.disk("w1").unfinished = async () =>
      Array.from({ length: 100 }, (_, index) => ({
        id: `invented${index}`,
        volumes: [VOLUME],
        role: "target",
        peerNodeId: "w2",
      }));
    world.disk("w1").end = () => Promise.reject(new Error("never"));
    await reconnect(world);
    assert.equal(world.records.filter(({ reportedBy }) => reportedBy === "w1").length, 16);
    await world.move("m1");
    await world.until("it runs there", () => world.pinnedTo === "m1" && world.isRunning());
  }));

test("a proof that a node obtained while it was pinned does not outrank a later move", () => {
  let kept: Partial<CopyReport> | undefined;
  const obtainProof = async (world: DatabaseWorld) => {
    const disk = world.disk("w1");
    const honest = disk.syncCopies;
    const record = disk.recordOf(VOLUME) ?? assert.fail();
    for (const change of [{ generation: 50 }, { dataId: "other" }, {}]) {
      disk.syncCopies = async ({ prove }) => {
        kept ??= prove?.[0];
        return [{ ...record, tombstone: false, sealed: false, ...change }];
      };
      await pass(world, 62);
    }
    disk.syncCopies = honest;
  };
  const replay = async (world: DatabaseWorld) => {
    const before = databaseState(world);
    claim(world, kept ?? assert.fail("the pinned node's report was not accepted"));
    await reconnect(world);
    assert.deepEqual(databaseState(world), before);
  };
  return afterMove(4, replay, obtainProof);
});

test("restored managers follow a proof, although the node that their pin names claims a later generation", () =>
  afterMove(5, async (world) => {
    claim(world, { generation: 9 });
    await world.perform({ do: "restore" });
    await pass(world, 30);
    await world.isServed();
    assert.deepEqual([world.pinnedTo, world.disk("w2").old], ["w2", []]);
  }));

function storeProofs(world: DatabaseWorld, storesProofs: boolean): void {
  for (const host of ["w1", "w2"]) Object.assign(world.disk(host), { storesProofs });
}

test("a move between nodes that store no proofs completes, and after a restore repin accepts its result", () =>
  afterMove(
    6,
    async (world) => {
      assert.deepEqual(findings(world), []);
      await world.perform({ do: "restore" });
      await pass(world, 30);
      assert.deepEqual([world.pinnedTo, findings(world)], ["w1", ["volume-claim-unproven w2"]]);
      await repin(world, "w2");
      await world.isServed();
      assert.deepEqual([world.pinnedTo, findings(world)], ["w2", []]);
    },
    (world) => storeProofs(world, false),
  ));

test("an existing pin gets its proof when its node is upgraded, and an earlier backup accepts it", () =>
  afterMove(
    7,
    async (world) => {
      storeProofs(world, true);
      await pass(world, 65);
      await world.perform({ do: "restore" });
      await pass(world, 30);
      await world.isServed();
      assert.deepEqual([world.pinnedTo, findings(world)], ["w2", []]);
    },
    (world) => storeProofs(world, false),
  ));
