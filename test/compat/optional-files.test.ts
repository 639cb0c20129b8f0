/** The files that make-optional-files.ts stored are read whole by this version. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { cpSync, mkdtempSync, readdirSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, test } from "node:test";
import { nullLogger } from "../../src/base/log.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { FlowStore } from "../../src/diagnostics/flows/store.ts";
import { StatsStore } from "../../src/diagnostics/stats/store.ts";
import { formerDockerRoot } from "../../src/engine/former-docker-root.ts";
import { NetworkStore } from "../../src/network/store.ts";
import { journalPath, readImageIds, readJournal } from "../../src/takeover/journal.ts";
import { VirtualClock } from "../support/virtual-clock.ts";
import { FIXTURES } from "./fixture.ts";
import { PruneExemptions } from "../../src/engine/store/prune-exemptions.ts";

for (const archive of readdirSync(FIXTURES).filter((name) => name.startsWith("optional-files-"))) {
  describe(archive, () => {
    const root = mkdtempSync(join(tmpdir(), "optional-files-"));
    execFileSync("tar", ["--no-same-owner", "-C", root, "-xzf", join(FIXTURES, archive)]);
    after(() => removeTree(root));
    const stored = (path: string) => JSON.parse(readFileSync(join(root, path), "utf8"));

    test("a takeover's journal, image ids and Docker's data root", () => {
      const journal = stored("takeover/journal.json");
      assert.partialDeepStrictEqual(readJournal(root), journal);
      assert.deepEqual({ ...readImageIds(root) }, stored("takeover/images.json"));
      assert.equal(formerDockerRoot(root), journal.docker.root);
    });

    test("the flow log", async () => {
      const [day = ""] = readdirSync(join(root, "flows"));
      const flows = new FlowStore(join(root, "flows"), new VirtualClock(Date.parse(day.slice(0, 10))), nullLogger);
      assert.partialDeepStrictEqual(await Array.fromAsync(flows.days()), [stored(`flows/${day}`)]);
    });

    test("learned addresses", () => {
      const learned = new NetworkStore(join(root, "network"), nullLogger).learnedAddresses();
      assert.equal(learned[0]?.name, "api.example.com");
      assert.partialDeepStrictEqual(learned, stored("network/learned-addresses.json"));
    });
  });
}

for (const part of ["units", "addresses"])
  test(`the journal of a takeover with its ${part}`, (t) => {
    const root = mkdtempSync(join(tmpdir(), "optional-files-"));
    t.after(() => removeTree(root));
    cpSync(join(FIXTURES, `journal-with-${part}.json`), journalPath(root));
    assert.partialDeepStrictEqual(readJournal(root), JSON.parse(readFileSync(journalPath(root), "utf8")));
  });

test("the volumes and images that pruning spares", () => {
  const stored = new PruneExemptions(join(FIXTURES, "prune-exemptions.json"), nullLogger);
  assert.deepEqual([stored.hasVolume("data"), stored.hasVolume("other")], [true, false]);
  assert.ok(stored.hasImage({ id: "", references: ["docker.io/library/alpine:latest"], repoDigests: [] }));
});

test("the statistics of services", (t) => {
  const root = mkdtempSync(join(tmpdir(), "optional-files-"));
  t.after(() => removeTree(root));
  cpSync(join(FIXTURES, "service-stats.db"), join(root, "stats.db"));
  using store = new StatsStore(root, nullLogger);
  const storedCell = {
    ...{ first: 1, last: 2, ms: 3, cpuMs: 4, throttledMs: 5, memory: 6, oomKills: 7, oomAt: 8, failures: 9, exits: 10 },
    ...{ received: 11, sent: 12, requests: 13, errors: 14, responseMs: 15 },
  };
  const expected = new Map([["shop_web", { stack: "shop", cell: storedCell }]]);
  assert.deepEqual(store.read(30_000_001, 30_000_002, ""), expected);
  assert.deepEqual(store.read(30_000_000, 30_000_060, "shop"), expected);
});

test("the removed nodes", () => {
  const dir = mkdtempSync(join(tmpdir(), "removed-nodes-"));
  after(() => removeTree(dir));
  const fixture = join(FIXTURES, "removed-nodes-1.json");
  cpSync(fixture, join(dir, "removed-nodes.json"));
  assert.deepEqual(new NetworkStore(dir, nullLogger).removedNodes(), JSON.parse(readFileSync(fixture, "utf8")));
});
