// @isolated
/** Sealing, staging and ending transfers on one node, with a crash at every step. The copying itself is in test/kernel. */
import assert from "node:assert/strict";
import {
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { type TestContext, test } from "node:test";
import { readText } from "../../../../../src/base/storage/file.ts";
import type { TransferJobs } from "../../../../../src/engine/volumes/transfer/jobs.ts";
import { isCapable, isCausedByChanges } from "../../../../../src/engine/volumes/transfer/rsync.ts";
import type { CopySync } from "../../../../../src/swarm/volumes/transfers.ts";
import { crashesOf, POWER_LOSS_AT_END } from "../../../../support/disk-steps.ts";
import { flushAtOnce } from "../../../../support/disks.ts";
import { TransferNode } from "../../../../support/transfer-node.ts";

flushAtOnce();

const ref = { id: "move1", volumes: ["one", "two"] };
const labels = { one: { tier: "db" }, two: {} };
const flushed: string[] = [];
const jobs: TransferJobs = {
  measure: async () => ({ bytes: 4096, files: 1 }),
  flush: async (path) => void flushed.push(path),
  send: async () => {},
  receive: async (_, connection) => void connection.destroy(),
};

function newNode(t: TestContext): TransferNode {
  const dir = mkdtempSync(join(tmpdir(), "skein-transfers-"));
  t.after(() => rmSync(dir, { recursive: true }));
  return new TransferNode("here", dir, jobs);
}
const restarted = ({ dir }: TransferNode) => new TransferNode("here", dir, jobs);

async function fill(node: TransferNode, content: string): Promise<void> {
  for (const name of ref.volumes) writeFileSync(join(await node.create(name, { was: "here" }), "f"), content);
}

async function receive(node: TransferNode, sourceNodeId: string, id = ref.id): Promise<void> {
  await node.transfers.prepare({ ...ref, id, sourceNodeId, labels });
  for (const name of ref.volumes) writeFileSync(join(node.transfers.stagingPath(id, name), "f"), "new");
}

async function end(node: TransferNode, outcome: "aborted" | "committed", role: "source" | "target", id = ref.id) {
  const result = await node.transfers.end({ ...ref, id, outcome, role, movedTo: "there" });
  await node.transfers.oldCopies();
  return result;
}

async function moveAway(node: TransferNode): Promise<void> {
  await fill(node, "old");
  await node.transfers.seal({ ...ref, id: "move0" });
  await end(node, "committed", "source", "move0");
}

/** For each volume, what a container would find in it, or the state that prevents that. */
async function contents({ store, transfers }: TransferNode): Promise<string[]> {
  const { volumes } = await transfers.survey(ref.volumes, { measure: false });
  return volumes.map(({ name, state }) => (state === "present" ? readText(join(store.get(name).path, "f")) : state));
}

const oldCopies = async ({ transfers }: TransferNode) =>
  (await transfers.oldCopies()).map(({ volume, path = "" }) => `${volume} ${readText(join(path, "f"))}`).sort();

/** The model of a power loss syncs each directory separately, but journaling file systems never keep half a rename. */
function completeRenames(dir: string): void {
  for (const name of ref.volumes) {
    const places = [`.incoming/*/${name}`, name, `.moved/*/${name}`].flatMap((at) => globSync(`${dir}/${at}/_data/f`));
    for (const [index, file] of places.entries()) {
      const isRenamed = places.slice(index + 1).some((later) => readText(later) === readText(file));
      if (isRenamed) rmSync(dirname(file), { recursive: true });
    }
  }
}

interface Case {
  readonly setUp: (node: TransferNode) => Promise<unknown>;
  readonly operation: (node: TransferNode) => Promise<unknown>;
  /** What may be seen after a crash, besides the result. */
  readonly meanwhile: readonly string[];
  readonly result: string;
  readonly oldCopies?: readonly string[];
  readonly isOpen?: boolean;
}

const sealed = async (node: TransferNode) => {
  await fill(node, "old");
  await node.transfers.seal(ref);
};
const movedBack = async (node: TransferNode) => {
  await moveAway(node);
  await receive(node, "there");
};
const restoring = async (node: TransferNode) => {
  await fill(node, "old");
  await receive(node, "here");
  await node.transfers.seal(ref);
};
const bothOld = ["one old", "two old"];

const generation = (number: number, dataId = "x") =>
  ref.volumes.map((name) => ({ name, dataId: dataId + name, generation: number }));
const sync = ({ transfers }: TransferNode, request: Partial<CopySync> = {}) =>
  transfers.syncCopies({ swarm: "ours", identify: [], supersede: [], ...request });
const identified = async (node: TransferNode) => {
  await fill(node, "old");
  await sync(node, { identify: generation(1) });
};
const supersede = async (node: TransferNode, volumes = generation(2)) => {
  await sync(node, { supersede: [{ movedTo: "there", volumes }] });
  await node.transfers.oldCopies();
};
const goingBack = async (node: TransferNode) => {
  await moveAway(node);
  await node.transfers.prepare({ ...ref, sourceNodeId: "here", labels: {}, oldCopyId: "move0" });
  await node.transfers.seal(ref);
};

const cases: Record<string, Case> = {
  seal: {
    setUp: (node) => fill(node, "old"),
    operation: (node) => node.transfers.seal(ref),
    meanwhile: ["old"],
    result: "sealed",
    isOpen: true,
  },
  prepare: {
    setUp: async () => {},
    operation: (node) => node.transfers.prepare({ ...ref, sourceNodeId: "there", labels }),
    meanwhile: ["missing"],
    result: "sealed",
    isOpen: true,
  },
  "the source's abort": {
    setUp: sealed,
    operation: (node) => end(node, "aborted", "source"),
    meanwhile: ["sealed"],
    result: "old",
  },
  "the source's commit": {
    setUp: sealed,
    operation: (node) => end(node, "committed", "source"),
    meanwhile: ["sealed"],
    result: "tombstone",
    oldCopies: bothOld,
  },
  "the target's abort": {
    setUp: (node) => receive(node, "there"),
    operation: (node) => end(node, "aborted", "target"),
    meanwhile: ["sealed"],
    result: "missing",
  },
  "the target's commit": {
    setUp: (node) => receive(node, "there"),
    operation: (node) => end(node, "committed", "target"),
    meanwhile: ["sealed"],
    result: "new",
  },
  "the abort of a move back": {
    setUp: movedBack,
    operation: (node) => end(node, "aborted", "target"),
    meanwhile: ["sealed"],
    result: "tombstone",
    oldCopies: bothOld,
  },
  "the commit of a move back": {
    setUp: movedBack,
    operation: (node) => end(node, "committed", "target"),
    meanwhile: ["sealed"],
    result: "new",
    oldCopies: bothOld,
  },
  "setting superseded volumes aside": {
    setUp: identified,
    operation: supersede,
    meanwhile: ["old", "sealed"],
    result: "tombstone",
    oldCopies: bothOld,
  },
  "the abort of an old copy's restore": {
    setUp: goingBack,
    operation: (node) => end(node, "aborted", "target"),
    meanwhile: ["sealed"],
    result: "tombstone",
    oldCopies: bothOld,
  },
  "the abort of a restore": {
    setUp: restoring,
    operation: (node) => end(node, "aborted", "target"),
    meanwhile: ["sealed"],
    result: "old",
  },
  "the commit of a restore": {
    setUp: restoring,
    operation: (node) => end(node, "committed", "target"),
    meanwhile: ["sealed"],
    result: "new",
    oldCopies: bothOld,
  },
};

for (const [name, { setUp, operation, meanwhile, result, isOpen = false, ...rest }] of Object.entries(cases)) {
  test(`a crash at any step of ${name} exposes no wrong content, and a repeat completes it`, async (t) => {
    const first = newNode(t);
    await setUp(first);
    const steps: string[] = [];
    for await (const step of crashesOf(first.dir, () => operation(first))) {
      steps.push(step);
      if (step.endsWith("(power loss)")) completeRenames(first.dir);
      const node = restarted(first);
      const allowed = step === POWER_LOSS_AT_END ? [result] : [...meanwhile, result];
      for (const found of await contents(node)) assert.ok(allowed.includes(found), `${step}: "${found}"`);
      await operation(node);
      assert.deepEqual(await contents(node), [result, result], step);
      assert.deepEqual(await oldCopies(node), rest.oldCopies ?? [], step);
      assert.equal((await node.transfers.unfinished()).length, isOpen ? 1 : 0, step);
      assert.equal(existsSync(join(node.dir, ".incoming", ref.id)), name === "prepare", step);
    }
    assert.ok(steps.length > 20, steps.join());
  });
}

test("a commit that has begun is completed even if restored managers abort it", async (t) => {
  const first = newNode(t);
  await receive(first, "there");
  const outcomes = new Set<string>();
  for await (const step of crashesOf(first.dir, () => end(first, "committed", "target"))) {
    if (step.includes("power loss")) continue;
    const node = restarted(first);
    const outcome = await end(node, "aborted", "target");
    outcomes.add(outcome);
    assert.deepEqual(await contents(node), outcome === "committed" ? ["new", "new"] : ["missing", "missing"], step);
  }
  assert.equal(outcomes.size, 2);
});

test("an ended transfer refuses late requests and keeps its outcome, even one that the node had never seen", async (t) => {
  const first = newNode(t);
  await fill(first, "old");
  assert.equal(await end(first, "aborted", "source"), "aborted");
  const node = restarted(first);
  const pass = { ...ref, pass: 1, targetNodeId: "there", isFinal: false, verify: "quick" } as const;
  for (const late of [() => node.transfers.seal(ref), () => node.transfers.copy(pass), () => receive(node, "here")])
    await assert.rejects(late, /transfer move1 has ended/);
  assert.equal(await end(node, "committed", "source"), "aborted");
  assert.deepEqual(await contents(node), ["old", "old"]);
});

test("a volume is sealed only without running users and by one transfer, and the final pass needs the seal", async (t) => {
  const node = newNode(t);
  await fill(node, "old");
  node.users = [{ container: "c1", taskId: "t1", isRunning: true }];
  await assert.rejects(node.transfers.seal(ref), /volume one is in use - \[c1\]/);
  const final = { ...ref, pass: 1, targetNodeId: "there", isFinal: true, verify: "quick" } as const;
  await assert.rejects(node.transfers.copy(final), /volume one is not sealed/);
  assert.deepEqual(await contents(node), ["old", "old"]);
  node.users = [{ container: "c1", taskId: "t1", isRunning: false }];
  await node.transfers.seal(ref);
  await assert.rejects(node.transfers.seal({ ...ref, id: "move2" }), /sealed until its move or restore move1 ends/);
  await end(node, "aborted", "source", "move2");
  assert.deepEqual(await contents(node), ["sealed", "sealed"]);
  assert.equal(JSON.parse(readFileSync(join(node.dir, "one/volume.json"), "utf8")).format, 2);
  await end(node, "aborted", "source");
  assert.equal(JSON.parse(readFileSync(join(node.dir, "one/volume.json"), "utf8")).format, undefined);
});

test("a target refuses a name that exists, keeps the names free, and accepts only its source's copies", async (t) => {
  const node = newNode(t);
  await node.create("two");
  await assert.rejects(receive(node, "there"), /volume two already exists on this node/);
  assert.deepEqual([await contents(node), await node.transfers.unfinished()], [["missing", ""], []]);
  await node.store.remove("two", false);
  await receive(node, "there");
  await assert.rejects(node.create("one"), /create one: the volume is sealed .* not in place on this node/);
  await assert.rejects(node.store.remove("one", true), /remove one: the volume is sealed/);
  const never = () => assert.fail("it connected");
  const step = { id: ref.id, volume: "one", step: "copy" } as const;
  await assert.rejects(node.transfers.receive(step, "third", never), /has another source/);
  await assert.rejects(node.transfers.receive({ ...step, volume: "three" }, "there", never), /not prepared/);
  await end(node, "committed", "target");
  await assert.rejects(node.transfers.receive(step, "there", never), /not prepared/);
  assert.deepEqual(node.store.get("one").labels, { tier: "db" });
});

test("a restore is flushed before its commit, also on a node that never had the volumes", async (t) => {
  const node = newNode(t);
  await receive(node, "here");
  await node.transfers.seal(ref);
  assert.equal(flushed.at(-1), join(node.dir, ".incoming", ref.id));
  await end(node, "committed", "target");
  assert.deepEqual([await contents(node), await oldCopies(node)], [["new", "new"], []]);
});

test("a volume whose files are not plainly this node's is neither copied nor sealed", async (t) => {
  const node = newNode(t);
  const linked = await node.create("linked");
  renameSync(linked, join(node.dir, "elsewhere"));
  symlinkSync(join(node.dir, "elsewhere"), linked);
  node.store.create({ name: "nfs", options: { type: "nfs", device: ":/share", o: "addr=192.0.2.1" } });
  rmSync(await node.create("lost"), { recursive: true });
  const reasons = { linked: /is a symbolic link to/, nfs: /it has mount options/, lost: /its files are not at/ };
  for (const [name, reason] of Object.entries(reasons)) {
    const { volumes } = await node.transfers.survey([name], { measure: true });
    assert.match(volumes[0]?.obstacles.join() ?? "", reason);
    await assert.rejects(node.transfers.seal({ id: name, volumes: [name] }), reason);
  }
});

test("a target that has lost its state does not confirm a commit", async (t) => {
  await assert.rejects(end(newNode(t), "committed", "target"), /this node has no copy from transfer move1/);
});

test("old copies stay until each is deleted, and tombstones outlast them", async (t) => {
  const node = newNode(t);
  await moveAway(node);
  await node.store.remove("one", false);
  await node.transfers.removeOldCopy("move0", "two");
  assert.deepEqual([await contents(node), await oldCopies(node)], [["missing", "tombstone"], ["one old"]]);
  await assert.rejects(node.transfers.removeOldCopy("move0", "two"), /no old copy of volume two from transfer move0/);
  const [{ bytes, movedTo } = {}] = await node.transfers.oldCopies();
  assert.deepEqual([bytes, movedTo], [4096, "there"]);
});

test("the files of format 1 are read, and a commit that they record is completed", async (t) => {
  const { dir } = newNode(t);
  // Stored data: do not change these.
  const stored = {
    ".transfers.json":
      '{"open":[{"id":"move1","volumes":["one"],"role":"target","peerNodeId":"there","labels":{"one":{"tier":"db"}},' +
      '"reserved":[{"name":"one","tombstone":{"transfer":"move0","movedTo":"there"}}],' +
      '"commit":{"movedTo":"here","movedAt":"2026-01-02T03:04:05Z"}}],"ended":[{"id":"move0","outcome":"committed"}]}',
    "one/volume.json": '{"format":2,"name":"one","sealed":{"transfer":"move1"}}',
    "two/volume.json": '{"format":2,"name":"two","sealed":{"transfer":"move0","movedTo":"there"}}',
    ".incoming/move1/one/_data/f": "new",
    ".moved/move0/one/_data/f": "old",
    ".moved/move0/one/copy.json": '{"movedTo":"there","movedAt":"2026-01-01T00:00:00Z","labels":{},"bytes":8192}',
  };
  for (const [name, text] of Object.entries(stored)) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), text);
  }
  const node = new TransferNode("here", dir, jobs);
  for (const id of ["move0", "move1"]) assert.equal(await end(node, "aborted", "target", id), "committed");
  assert.deepEqual([await contents(node), await oldCopies(node)], [["new", "tombstone"], ["one old"]]);
  assert.deepEqual(
    [node.store.get("one").labels, (await node.transfers.oldCopies())[0]?.bytes],
    [{ tier: "db" }, 8192],
  );
});

test("ids and names that are not plain names are refused, and an unreadable ledger changes nothing", async (t) => {
  const first = newNode(t);
  await sealed(first);
  for (const bad of ["", "..", "a/b", ".moved"]) {
    await assert.rejects(first.transfers.removeOldCopy("move1", bad), /is not the name/);
    await assert.rejects(first.transfers.seal({ id: "move2", volumes: [bad] }), /is not the name/);
    await assert.rejects(end(first, "aborted", "target", bad), /is not the name/);
  }
  writeFileSync(join(first.dir, ".transfers.json"), '{"format":9}');
  const node = restarted(first);
  await assert.rejects(end(node, "aborted", "source"), /\.transfers\.json cannot be read: it has format 9/);
  assert.deepEqual(await contents(node), ["sealed", "sealed"]);
});

test("only an rsync that keeps all metadata will do, and only errors from a busy volume are tolerated", () => {
  const version = (number: string, acls: string) =>
    `rsync  version ${number}  protocol version 31\nCapabilities:\n    symtimes, hardlinks,\n    ${acls}, xattrs, iconv`;
  const all = [version("3.2.3", "ACLs"), version("3.1.3", "ACLs"), version("3.4.1", "no ACLs"), "openrsync"];
  assert.deepEqual(all.map(isCapable), [true, false, false, false]);
  const shrunk = 'rsync: [sender] read errors mapping "/volume/f": No data available (61)\n';
  const unsupported =
    'rsync: [receiver] rsync_xal_set: lsetxattr("/f","user.a") failed: Operation not supported (95)\n';
  assert.deepEqual(
    [isCausedByChanges(24, ""), isCausedByChanges(23, shrunk), isCausedByChanges(23, shrunk + unsupported)],
    [true, true, false],
  );
  assert.equal(isCausedByChanges(12, ""), false);
});

test("a crash while an old copy replaces the volumes loses neither", async (t) => {
  const first = newNode(t);
  await restoring(first);
  await end(first, "committed", "target");
  const back = { ...ref, id: "back" };
  await first.transfers.prepare({ ...back, sourceNodeId: "here", labels: {}, oldCopyId: ref.id });
  await first.transfers.seal(back);
  await assert.rejects(first.transfers.removeOldCopy(ref.id, "one"), /is being restored/);
  for await (const step of crashesOf(first.dir, () => end(first, "committed", "target", back.id))) {
    if (step.includes("power loss")) continue;
    const node = restarted(first);
    for (const found of await contents(node)) assert.match(found, /^(sealed|old)$/, step);
    await end(node, "committed", "target", back.id);
    assert.deepEqual(
      [...(await contents(node)), ...(await oldCopies(node))],
      ["old", "old", "one new", "two new"],
      step,
    );
    assert.deepEqual({ ...node.store.get("one").labels }, { was: "here" });
  }
});

test("an identity is replaced only by a request that names it, or by another swarm", async (t) => {
  const node = newNode(t);
  await identified(node);
  const ids = async (request: Partial<CopySync>) => (await sync(node, request)).map(({ dataId }) => dataId).join();
  assert.equal(
    await ids({ identify: [{ name: "one" }, { name: "two", replaces: "y" }, { name: "missing" }] }),
    "xone,xtwo",
  );
  assert.match(await ids({ identify: [{ name: "one", replaces: "xone" }] }), /^\w{25},xtwo$/);
  assert.equal(await ids({ swarm: "theirs" }), "");
  assert.match(await ids({ swarm: "theirs", identify: [{ name: "two" }] }), /^\w{25}$/);
});

test("only a newer generation of the same data supersedes a volume, and only a running container delays that", async (t) => {
  const node = newNode(t);
  await identified(node);
  await supersede(node, generation(1));
  await supersede(node, generation(2, "other"));
  node.users = [{ container: "c", taskId: "t", isRunning: true }];
  await supersede(node);
  assert.deepEqual(await contents(node), ["old", "old"]);
  node.users = [{ container: "c", taskId: "t", isRunning: false }];
  await supersede(node);
  assert.deepEqual(
    await sync(restarted(node)),
    generation(2).map((one) => ({ ...one, tombstone: true, sealed: false })),
  );
  assert.equal(await node.store.remove("one", false), true);
  assert.deepEqual(await oldCopies(node), bothOld);
});

test("a commit without an identity leaves none, which would be that of the replaced files", async (t) => {
  const node = newNode(t);
  await identified(node);
  await receive(node, "here");
  await node.transfers.seal(ref);
  await end(node, "committed", "target");
  assert.deepEqual(await sync(node), []);
});

test("a restore empties a volume if it stages no file, unless the volume has none either", async (t) => {
  const node = newNode(t);
  const restore = { id: "restore", volumes: ["full", "unused", "lost", "written"] };
  for (const name of ["full", "written"]) writeFileSync(join(await node.create(name, {}), "f"), "old");
  await node.create("unused", {});
  await node.transfers.prepare({ ...restore, sourceNodeId: "here", labels: {} });
  for (const name of restore.volumes) mkdirSync(join(node.transfers.stagingPath(restore.id, name), "directory"));
  writeFileSync(join(node.transfers.stagingPath(restore.id, "written"), "directory/f"), "new");
  assert.deepEqual(await node.transfers.emptied(restore), ["full", "lost"]);
});

test("a proof is stored only with the record that it is for, and with the tombstone of a commit", async (t) => {
  const node = newNode(t);
  await identified(node);
  const proven = (number: number, tombstone: boolean) =>
    generation(number).map((identity) => ({ ...identity, tombstone, proof: `proof ${number} ${tombstone}` }));
  const prove = [...proven(1, false), ...proven(1, true), ...proven(2, false)];
  assert.equal((await sync(node, { prove }))[0]?.proof, "proof 1 false");
  await supersede(node, proven(2, true));
  assert.equal((await sync(restarted(node)))[0]?.proof, "proof 2 true");
});
