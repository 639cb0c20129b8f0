/** The stored sandboxes of tasks. */
import assert from "node:assert/strict";
import { hash } from "node:crypto";
import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { type TestContext, test } from "node:test";
import { nullLogger } from "../../src/base/log.ts";
import { NetworkStore } from "../../src/network/store.ts";

function open(t: TestContext, fixture: string) {
  const dir = mkdtempSync(join(tmpdir(), "sandbox-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const store = new NetworkStore(dir, nullLogger);
  copyFileSync(new URL(`fixtures/${fixture}.json`, import.meta.url), store.sandboxFile("task"));
  return store.sandboxes()[0];
}

test("a stored sandbox keeps its stack's names, and that its task is starting", (t) => {
  const sandbox = open(t, "sandbox-starting");
  assert.equal(sandbox?.isStarting, true);
  assert.deepEqual(sandbox.policy?.stackServices?.at(-1), { name: "q_m", aliases: ["m"] });
});

test("a stored sandbox keeps its task's generation and its loopback address", (t) => {
  const sandbox = open(t, "sandbox-with-generation");
  assert.equal(sandbox?.keepsLoopback6, true);
  assert.equal(sandbox.endpoints[0]?.service?.generation?.isFinal, true);
});

test("the stored names of a stack open, and are written as they were read", (t) => {
  const dir = mkdtempSync(join(tmpdir(), "sandbox-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const store = new NetworkStore(dir, nullLogger);
  const file = join(dir, "stacks", `${hash("sha256", "shop")}.json`);
  copyFileSync(new URL("fixtures/stack-names.json", import.meta.url), file);
  const services = store.stacks().get("shop");
  assert.deepEqual(services?.[1], {
    id: "d",
    name: "shop_db",
    networks: [{ id: "n", aliases: ["db"] }],
    isRemoved: true,
  });
  store.saveStack("shop", undefined);
  assert.equal(store.stacks().size, 0);
  store.saveStack("shop", services);
  assert.deepEqual(store.stacks().get("shop"), services);
});
