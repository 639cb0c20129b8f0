/** The breaks of test/e2e/trace.root.test.ts that need ESP, WireGuard or a conntrack limit of their own. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { openNetNs } from "../../../src/kernel/netns.ts";
import { tcpConnectIn } from "../../../src/kernel/sockets/socket.ts";
import { tcpListenerIn } from "../../support/listener.ts";
import { readSysctl, writeSysctl } from "../../../src/kernel/sysctl.ts";
import type { NetNs } from "../../../src/kernel/types.ts";
import { TestLab } from "../../support/lab.ts";
import { assertTrace, filterIn, insertMiddlebox, namespaceOf, runTrace } from "../../support/trace.ts";
import { eventually } from "../../support/wait.ts";

let lab: TestLab;
const held = new DisposableStack();
let ns: Record<"alpha" | "beta" | "between", NetNs>;
const trace = (net: string) => runTrace(lab, "alpha", `${net}-alpha`, `${net}-beta:80`);

before(async () => {
  lab = await TestLab.up("trvm", "10.156.1.0/24", { names: ["alpha", "beta"] });
  const hostNs = (name: string) => held.use(openNetNs(lab.host(name).netnsPath));
  ns = { between: held.use(insertMiddlebox(lab, "beta")), alpha: hostNs("alpha"), beta: hostNs("beta") };
  await lab.swarm();
  for (const [net, option] of Object.entries({ esp: "encrypted", wg: "encrypted=wireguard" })) {
    await lab.ok("alpha", "network", "create", "--driver", "overlay", "--attachable", "--opt", option, net);
    for (const host of ["alpha", "beta"])
      await lab.ok(host, "run", "--detach", "--name", `${net}-${host}`, "--network", net, "skein/hello");
    await eventually(`${net} works`, async () => (await trace(net)).code === 0);
  }
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  held.dispose();
});

const firewalls = [
  [
    "esp",
    "alpha",
    "postrouting",
    "meta l4proto esp drop",
    /^A firewall on alpha drops outgoing ESP \(IP protocol 50\) to beta/,
  ],
  [
    "esp",
    "between",
    "ingress",
    "ip protocol esp drop",
    /^ESP \(IP protocol 50\) to \S+ is lost between the hosts, although pings pass: packets leave alpha and never reach beta[,;] /,
  ],
  [
    "esp",
    "beta",
    "input",
    "meta l4proto esp drop",
    /^A firewall on beta drops incoming ESP \(IP protocol 50\) from alpha/,
  ],
  ["esp", "beta", "input", "udp dport 4789 drop", /^A firewall on beta drops incoming UDP port 4789 after decryption/],
  ["wg", "beta", "input", "udp dport 51872 drop", /^A firewall on beta drops incoming UDP port 51872 from alpha/],
] as const;
for (const [net, place, hook, rule, expected] of firewalls) {
  test(`${net}: ${rule} at ${place}`, async () => {
    using _ = filterIn(ns[place], hook, rule, place === "between" ? "netdev" : "inet");
    assertTrace(await trace(net), 1, expected);
  });
}

test("a host lacks the key that the other one uses", async () => {
  // The daemon would restore a deleted key at once. An SPI that it does not know is what a missed rotation looks like.
  using _ = filterIn(ns.between, "ingress", "ip protocol esp @nh,160,32 set 4242", "netdev");
  assertTrace(await trace("esp"), 1, /^beta lacks the key to decrypt the packets of alpha on network esp; /);
});

test("a full conntrack table", async () => {
  const KEY = "net.netfilter.nf_conntrack_max";
  const max = 200;
  using target = await namespaceOf(lab, "beta", "esp-beta");
  using _tracking = filterIn(target, "input", "ct state invalid counter");
  using undo = new DisposableStack();
  // Only established connections are safe from eviction.
  const server = await tcpListenerIn(target, "127.0.0.1", 9000);
  undo.defer(() => server.close());
  server.on("connection", (socket) => undo.defer(() => socket.on("error", () => {}).destroy()));
  for (let count = 0; count < max + 20; count++) {
    const socket = tcpConnectIn(target, "127.0.0.1", 9000);
    await new Promise((resolve, reject) => socket.once("connect", resolve).on("error", reject));
    undo.defer(() => socket.destroy());
  }
  assert.ok(Number(readSysctl("net.netfilter.nf_conntrack_count", target)) > max);
  const before = readSysctl(KEY);
  writeSysctl(KEY, max);
  undo.defer(() => writeSysctl(KEY, before));
  assertTrace(
    await trace("esp"),
    1,
    /^The conntrack table of esp-beta on beta is full \(200 entries\) .*; raise net\.netfilter\.nf_conntrack_max on beta/,
  );
});
