/** The trials on a kernel whose nftables modules can really be missing. */
// @user-mode
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { capabilityNames, capabilityTrials } from "../../../src/network/support/capabilities.ts";

const BLOCKLIST = "/etc/modprobe.d/skein-test.conf";

function missingWithout(...modules: string[]): Record<string, string> {
  mkdirSync("/etc/modprobe.d", { recursive: true });
  writeFileSync(BLOCKLIST, modules.map((module) => `install ${module} /bin/false\n`).join(""));
  using _ = { [Symbol.dispose]: () => rmSync(BLOCKLIST) };
  const loaded = execFileSync("lsmod", { encoding: "utf8" });
  for (const module of modules) assert.ok(!loaded.includes(module), `${module} is not loaded yet`);
  const trial = capabilityTrials();
  const all = capabilityNames.flatMap((name) => trial(name) ?? []);
  return Object.fromEntries(all.map((one) => [one.capability, one.cause === "module" ? one.module : one.text]));
}

// Each step lets the kernel load one more module.
test("each missing module is named, and with all of them every capability is there", () => {
  const [fib, numgen, hash] = ["nft_fib_inet", "nft_numgen", "nft_hash"];
  const balancing = { mesh: numgen, affinity: numgen };
  assert.deepEqual(missingWithout(fib, numgen, hash), {
    ports: fib,
    overlay: fib,
    mesh: fib,
    affinity: fib,
    policy: fib,
  });
  assert.deepEqual(missingWithout(numgen, hash), { overlay: numgen, ...balancing });
  assert.deepEqual(missingWithout(hash), { affinity: hash });
  assert.deepEqual(missingWithout(), {});
});
