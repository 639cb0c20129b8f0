/**
 * The CPU time that the data path check costs a node, by the number of peers: `npm run bench -- data-paths`, as root.
 * The sockets are real and the peers are loopback addresses of a scratch namespace, so VXLAN itself is not included.
 */
import { nullLogger } from "../src/base/log.ts";
import { scratchNetNs } from "../src/kernel/netns.ts";
import { openRtnl } from "../src/kernel/rtnl.ts";
import { echoSocket } from "../src/kernel/sockets/icmp-probe.ts";
import { PathMonitor, ROUND_MS } from "../src/network/paths/monitor.ts";
import type { LocalEnd } from "../src/network/paths/targets.ts";
import { VirtualClock } from "../test/support/virtual-clock.ts";

const ROUNDS = 200;
const local: LocalEnd = {
  networkId: "n",
  network: "ingress",
  ingress: true,
  encryption: "none",
  mtu: 1450,
  sandboxId: "s",
  address: "127.0.0.1",
  mac: "",
};

using ns = scratchNetNs();
using rtnl = openRtnl(ns);
rtnl.setLink(1, { up: true });

for (const peers of [2, 32, 100, 1_000]) {
  const targets = Array.from({ length: peers }, (_, index) => {
    const host = `127.1.${index >> 8}.${index & 255}`;
    return {
      id: host,
      local,
      node: host,
      nodeAddress: host,
      host,
      cooperates: true,
      endpoints: [{ address: host, mac: "" }],
    };
  });
  const clock = new VirtualClock();
  let lost = 0;
  const monitor = new PathMonitor({
    clock,
    log: nullLogger,
    targets: () => targets,
    isAlive: () => true,
    changed: () => {},
    open: (_network, to) => echoSocket({ ns, from: local.address, to }),
    check: async () => void lost++,
  });
  monitor.wake();
  await clock.advanceAsync(10 * ROUND_MS);
  const before = process.cpuUsage();
  await clock.advanceAsync(ROUNDS * ROUND_MS);
  const { user, system } = process.cpuUsage(before);
  monitor.close();
  const ms = (user + system) / 1000 / ROUNDS;
  console.log(
    `${peers} peers: ${ms.toFixed(2)} ms per round, ${((100 * ms) / ROUND_MS).toFixed(3)} % of a CPU, ${lost} lost`,
  );
}
