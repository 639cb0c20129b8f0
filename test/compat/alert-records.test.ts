/** The stored receivers of `skein alerts`, and the leader's state with a message that waits for a retry. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { alertReceivers, storedAlertState } from "../../src/swarm/alert-records.ts";

test("stored receivers, timers and queued messages open whole", () => {
  const stored = JSON.parse(readFileSync(new URL("fixtures/alerts-1.json", import.meta.url), "utf8"));
  const internalSecrets = (prefix: string) =>
    Object.keys(stored)
      .filter((name) => name.startsWith(prefix))
      .map((name) => ({ name, data: Buffer.from(JSON.stringify(stored[name])), version: 1n }));
  assert.deepEqual(
    [...alertReceivers({ internalSecrets }), storedAlertState({ internalSecrets }).state],
    Object.values(stored),
  );
});
