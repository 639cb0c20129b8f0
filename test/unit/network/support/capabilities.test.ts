/** How a host's refusal of a capability's tables is explained. `test/kernel/network/capabilities` has the real kernel. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Feature } from "../../../../src/kernel/feature.ts";
import { capabilityNames, capabilityTrials } from "../../../../src/network/support/capabilities.ts";

const NO_MODULE = "line 9:5-24: Error: Could not process rule: No such file or directory\n    the rule\n    ^^^";

/** The missing capabilities of a host that rejects the scripts that match, each with its module or cause. */
function missingOn(rejected: RegExp | undefined, error = NO_MODULE, absent: readonly Feature[] = []) {
  const trial = capabilityTrials({
    feature: (feature) => (absent.includes(feature) ? "no" : undefined),
    rules: (script) => (rejected?.test(script) ? error : undefined),
  });
  const all = capabilityNames.flatMap((name) => trial(name) ?? []);
  return Object.fromEntries(all.map((one) => [one.capability, one.cause === "module" ? one.module : one.cause]));
}

const each = (cause: string, ...names: string[]) => Object.fromEntries(names.map((name) => [name, cause]));

test("a missing module takes away exactly the capabilities whose tables use it", () => {
  assert.deepEqual(missingOn(undefined), {});
  assert.deepEqual(missingOn(/numgen random mod \d+ (0|map)/), each("nft_numgen", "overlay", "mesh", "affinity"));
  assert.deepEqual(missingOn(/jhash/), each("nft_hash", "affinity"));
  assert.deepEqual(missingOn(/fib /), each("nft_fib_inet", "ports", "overlay", "mesh", "affinity", "policy"));
  assert.deepEqual(missingOn(/masquerade/), each("nft_masq", "bridge", "ports", "mesh", "affinity"));
  assert.deepEqual(missingOn(/table/), each("nf_tables", ...capabilityNames));
  assert.deepEqual(missingOn(undefined, "", ["vxlan", "veth"]), { bridge: "veth", overlay: "vxlan" });
});

test("policy needs either way of tracking bridged connections, and the guards need none", () => {
  assert.deepEqual(missingOn(undefined, "", ["bridgeConntrack"]), {});
  assert.deepEqual(missingOn(undefined, "", ["bridgeConntrack", "bridgeNetfilter"]), { policy: "nf_conntrack_bridge" });
});

test("rules that fail although their modules are there are blamed on the component that rejected them", () => {
  assert.deepEqual(missingOn(/set bound \{/), each("kernel", "mesh", "affinity"));
  assert.deepEqual(missingOn(/@th,64,128/, "Error: syntax error"), each("library", "guards", "policy"));
});

test("a result is remembered, but a failure to try is not", () => {
  let calls = 0;
  const trial = capabilityTrials({
    feature: () => undefined,
    rules: () => {
      if (++calls === 1) throw new Error("out of descriptors");
      return undefined;
    },
  });
  assert.throws(() => trial("ports"), /out of descriptors/);
  assert.deepEqual([trial("ports"), trial("ports"), calls], [undefined, undefined, 2]);
});
