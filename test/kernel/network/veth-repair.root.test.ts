import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { nullLogger } from "../../../src/base/log.ts";
import { removeTree } from "../../../src/base/storage/remove-tree.ts";
import { emptyPlan, type NamespacePlan } from "../../../src/network/plan/types.ts";
import { Namespaces } from "../../../src/network/reconcile/namespaces.ts";
import { Reconciler } from "../../../src/network/reconcile/reconciler.ts";

const mac = "02:42:00:00:00:01";
const outer: NamespacePlan = {
  ...emptyPlan("overlay/n", "a test", "ours"),
  links: [
    { kind: "bridge", name: "br0", mtu: 1450, alias: "skein" },
    {
      kind: "veth",
      name: "veth0",
      mtu: 1450,
      master: "br0",
      isolated: false,
      alias: "skein",
      inner: { namespace: "sandbox/c", name: "eth0", mac },
    },
  ],
};
const inner: NamespacePlan = {
  ...emptyPlan("sandbox/c", "a test", "shared"),
  links: [{ kind: "inner", name: "eth0", mtu: 1450, mac, outer: { namespace: outer.key, name: "veth0" } }],
};

test("a veth pair is recreated if its inner end is missing, but not if the pair was only late", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "veth-"));
  const namespaces = new Namespaces(join(dir, "netns"));
  const reconciler = new Reconciler(namespaces, nullLogger);
  namespaces.ensure(outer.key, "outer");
  namespaces.ensure(inner.key, "inner");
  t.after(() => {
    namespaces.destroy(outer.key, "outer");
    namespaces.destroy(inner.key, "inner");
    namespaces[Symbol.dispose]();
    removeTree(dir);
  });
  const run = (plan: NamespacePlan) => reconciler.run(plan.key, () => plan, "quick");
  const { rtnl } = namespaces.get(inner.key);

  // A drift repair sees the container while its connect is still waiting for the overlay's namespace.
  const early = await run(inner);
  await run(outer);
  assert.deepEqual(reconciler.markBroken(inner, early), [outer.key]);
  assert.deepEqual(await run(outer), []);

  const index = rtnl.link("eth0")?.index ?? 0;
  namespaces
    .get(inner.key)
    .ns?.run(() => execFileSync("sh", ["-c", "ip link set eth0 down && ip link set eth0 name other"]));
  reconciler.markBroken(inner, await run(inner));
  await run(outer);
  assert.ok((rtnl.link("eth0")?.index ?? index) !== index);
});
