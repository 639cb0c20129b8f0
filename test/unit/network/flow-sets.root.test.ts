/** The flow sets in the kernel: what they count, and that their contents are not drift. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { openNft } from "../../../src/kernel/netfilter/nft.ts";
import { scratchNetNs } from "../../../src/kernel/netns.ts";
import { run } from "../../../src/lab/process.ts";
import { tcpConnectIn, udpSocketIn } from "../../../src/kernel/sockets/socket.ts";
import { drain } from "../../../src/network/flows/drain.ts";
import { FLOW_SET_SIZE, flowParts, recordFlow } from "../../../src/network/plan/flow-sets.ts";
import { baseChain, FILTER, replaceScript, tableId, tableOf } from "../../../src/network/plan/nft-table.ts";
import { fingerprint } from "../../../src/network/reconcile/nft-verify.ts";

for (const direction of ["ingress", "egress"] as const) {
  test(`${direction}: each connection counts once, overflow counts as lost, and neither is drift`, async () => {
    using ns = scratchNetNs();
    using nft = openNft(ns);
    const inside = (...command: string[]) => run(["nsenter", `--net=/proc/${process.pid}/fd/${ns.fd}`, ...command]);
    await inside("ip", "link", "set", "lo", "up");
    const output = baseChain("output", "filter", "output", FILTER, [`ct state new ${recordFlow("allowed")}`]);
    const table = tableOf("inet", "skein-flows", [...flowParts(direction), output]);
    nft.run(replaceScript(table));
    const listed = () => fingerprint(nft.list(`table ${tableId(table)}`), table);
    const loaded = listed();
    const drained = () => drain({ nft, aboutToChange: () => {}, forget: () => {} });

    const udp = await udpSocketIn(ns, "127.0.0.1", 0);
    using _ = { [Symbol.dispose]: () => void udp.close() };
    const send = (port: number) => new Promise((resolve) => udp.send("?", port, "127.0.0.2", resolve));
    for (const port of [53, 53, 53]) await send(port);
    for (const port of [81, 81]) await once(tcpConnectIn(ns, "::1", port), "error");
    await inside("ping", "-c1", "127.0.0.1");
    assert.equal(listed(), loaded);
    assert.deepEqual(
      drained()
        .flows.map(({ source, destination, protocol, port, count }) =>
          [source, destination, protocol, port, count].join(" "),
        )
        .sort(),
      ["127.0.0.1 127.0.0.1 ping 0 1", "127.0.0.1 127.0.0.2 udp 53 1", "::1 ::1 tcp 81 2"],
    );

    for (let port = 1_000; port < 1_010 + FLOW_SET_SIZE; port++) await send(port);
    const { flows, lost } = drained();
    assert.deepEqual([flows.length, lost], [FLOW_SET_SIZE, 10]);
    assert.deepEqual(drained(), { flows: [], lost: 0 });
  });
}
