/** The tutorials on swarms that encrypt by default. No VXLAN packet may be visible on any lab's link. */
// @user-mode
// @slowed-clock
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { describe, test } from "node:test";
import { applyFlags, flags } from "../../support/flags.ts";

/** Prints a line for each packet whose UDP payload begins like VXLAN, or like a data packet of WireGuard. */
const filter = "udp and (udp[8:4] = 0x08000000 or (port 51872 and udp[8:4] = 0x04000000))";
const tcpdump = spawn("tcpdump", ["-i", "any", "-nql", "-s", "96", "--immediate-mode", filter]);
let output = "";
tcpdump.stdout.on("data", (chunk) => {
  output += chunk;
});
await once(tcpdump.stderr, "data");

applyFlags(["--with", "encryption=wireguard"]);
const tutorials = [
  "000-overlay-tutorial",
  "001-overlay-mode",
  "002-overlay-guide",
  "003-swarm-networking",
  "004-hands-on",
];
// Each file's hooks apply to its own suite, so that one lab runs at a time.
for (const name of tutorials.filter((tutorial) => new RegExp(flags.with.case ?? "").test(tutorial)))
  await describe(name, async () => {
    await import(`../../tutorials/${name}.root.test.ts`);
  });

test("the links carried WireGuard, and no VXLAN", async () => {
  tcpdump.kill();
  await once(tcpdump, "close");
  const packets = Object.groupBy(output.split("\n").filter(Boolean), (line) =>
    /\.51872\b/.test(line) ? "encrypted" : "plain",
  );
  console.log(`${packets.encrypted?.length ?? 0} packets of WireGuard, ${packets.plain?.length ?? 0} of VXLAN`);
  assert.ok(packets.encrypted);
  assert.deepEqual(packets.plain?.slice(0, 10), undefined);
});
