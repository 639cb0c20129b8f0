/** The encrypted networks that `.ci/run` tests: ESP, and WireGuard by default, with no plaintext on the link. */
// @user-mode
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { runCommand } from "../../src/lab/process.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { eventually, hold } from "../support/wait.ts";
import { boxes, type Flow, flood, marker, printLosses, reaches } from "../vm/traffic.ts";
import { assertTunnelGuarded } from "../vm/tunnel-guard.ts";
import { assertEncrypted, Wire } from "../vm/wire.ts";

const networks = { esp: ["--opt", "encrypted"], wireguard: [] } as const;
const ways = ["esp", "wireguard"] as const;
const flows = ways.flatMap((net): Flow[] => [
  { net, from: "manager", to: "worker-1" },
  { net, from: "worker-1", to: "manager" },
]);

const dir = mkdtempSync(join(tmpdir(), "wire-"));
let lab: TestLab;
let wire: Wire;

before(async () => {
  lab = await TestLab.up("drenc", "10.217.0.0/24", { hosts: 2, settings: { "swarm-default-encryption": "wireguard" } });
  const shell = async (line: string) => ({ out: (await runCommand(["sh", "-c", line])).stdout });
  wire = new Wire({ dir, device: lab.lab.spec.bridge, run: shell }, marker);
  await lab.swarm();
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

async function allReachable(): Promise<void> {
  for (const flow of flows)
    await eventually(`${flow.from} reaches ${flow.to} on ${flow.net}`, () => reaches(lab, flow));
}

test("the first packets are encrypted", async () => {
  await using capture = await wire.capture();
  for (const [net, options] of Object.entries(networks)) {
    await lab.ok("manager", "network", "create", "-d", "overlay", "--attachable", ...options, net);
    await boxes(lab, net, ["manager", "worker-1"]);
  }
  await allReachable();
  assertEncrypted("first packets", await capture.count(), ways);
});

test("CVE-2023-28840, CVE-2026-92542: neither a container nor a local user can send into an encrypted overlay", () =>
  assertTunnelGuarded(lab, { net: "esp", from: "manager", to: "worker-1" }, lab.host("worker-1").address, 4789));

// vm/suite/encrypted-swarm.ts has the other faults.
test("no plaintext, and traffic resumes: the firewall is flushed while the daemon is down", async ({ name }) => {
  await using capture = await wire.capture();
  const stop = await flood(lab, flows);
  await killDaemon(lab, "worker-1");
  const { code, stderr } = await lab.in("worker-1", "nft", "flush", "ruleset");
  assert.equal(code, 0, stderr);
  await hold("the daemon is down", 2_000);
  await ensureDaemon(lab, "worker-1");
  await hold("traffic flows after the fault", 2_000);
  await allReachable();
  printLosses(name, await stop());
  assertEncrypted(name, await capture.count(), ways);
});
