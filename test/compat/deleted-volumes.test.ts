/** A deletion that an earlier version could not report reaches the managers. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { nullLogger } from "../../src/base/log.ts";
import { DeletionReports } from "../../src/engine/volumes/deletion-reports.ts";
import { VirtualClock } from "../support/virtual-clock.ts";

test("deleted-volumes-1 is delivered", async () => {
  const host = {
    hasVolume: () => false,
    describePinned: () => undefined,
    readReports: () => readFileSync(new URL("fixtures/deleted-volumes-1.json", import.meta.url), "utf8"),
    writeReports() {},
  };
  const reports = new DeletionReports(host, new VirtualClock(0), nullLogger);
  const sent: object[] = [];
  reports.connect(async (volumes) => void sent.push(...volumes.map((volume) => ({ ...volume }))));
  await reports.deliver(["shop_data"]);
  const ids = { checkId: "k3v0d1m8x2q7c5n9b4t6w1z8r", dataId: "p9c2m7x1b5t8w4z6r3v0d1q7n" };
  assert.deepEqual(sent, [{ name: "shop_data", ...ids, generation: 2, wasInUse: false }]);
});
