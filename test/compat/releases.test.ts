/** A stack's stored releases, one of them a rollback, and its deploy lock. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { decodeLock, lockRecordName, retainedSpecs, storedReleases } from "../../src/swarm/releases/records.ts";

const read = (name: string) => JSON.parse(readFileSync(new URL(`fixtures/${name}.json`, import.meta.url), "utf8"));
const stored: Record<string, string> = { ...read("releases-1"), ...read("releases-2") };
const source = {
  internalSecrets: (prefix: string) =>
    Object.entries(stored)
      .filter(([name]) => name.startsWith(prefix))
      .map(([name, data]) => ({ name, data: Buffer.from(data, "base64"), version: 1n })),
};

test("stored releases and their specs open whole", () => {
  assert.partialDeepStrictEqual(storedReleases(source, "shop"), [
    {
      number: 9,
      atMs: 1_700_000_000_000,
      user: "ci@runner",
      commit: "32b2d9e",
      result: "ready",
      services: [{}, { run: 3 }],
    },
    { number: 10, changed: ["shop_web"], stopped: [{ name: "shop_web", jobs: ["shop_migrate"] }], result: "failed" },
    { number: 11, lock: "l11", awaited: ["shop_web"], restores: { number: 9, isPartial: false } },
  ]);
  const container = { image: "shop-web:skein-5d1c0e7a9b42", env: ["WORD=one"], secrets: [{ secretId: "s1" }] };
  assert.partialDeepStrictEqual(retainedSpecs(source), [
    {
      annotations: { name: "shop_web" },
      task: { networks: [{ target: "shop_default" }], runtime: { value: container } },
    },
  ]);
});

test("a stored lock opens whole", () => {
  const [lock] = source.internalSecrets(lockRecordName("shop"));
  assert.deepEqual(lock && decodeLock(lock.data), {
    id: "l11",
    user: "admin@laptop",
    action: "rollback",
    isWaiting: true,
    sinceMs: 1,
    renewedMs: 2,
  });
});

test("a stored rollback keeps what it has excluded", () => {
  assert.partialDeepStrictEqual(storedReleases(source, "blog"), [{ restores: { number: 9 }, excluded: ["blog_db"] }]);
});
