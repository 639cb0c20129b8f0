/** Checks that only a node's tunnels can send into an encrypted overlay. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { openNetNs } from "../../src/kernel/netns.ts";
import { openRtnl } from "../../src/kernel/rtnl.ts";
import type { NetNs } from "../../src/kernel/types.ts";
import { vxlanPacket } from "../e2e/policy/frames.ts";
import type { TestLab } from "../support/lab.ts";
import { LabelReceiver, labelledFrame } from "../support/reach/packets.ts";
import { namespaceOf } from "../support/trace.ts";
import { eventually } from "../support/wait.ts";
import { addressOf, boxOf, type Flow, reaches } from "./traffic.ts";

const NOBODY = 65_534;
/** Source ports that Skein's IPsec policy selects. */
let sourcePort = 61_500;

/** `flow.from` must run Skein. `address` and `port` are the tunnel endpoint of `flow.to`. */
export async function assertTunnelGuarded(lab: TestLab, flow: Flow, address: string, port: number): Promise<void> {
  const { net, from, to } = flow;
  const isIpv6 = address.includes(":");
  await lab.ok(from, "network", "create", ...(isIpv6 ? ["--ipv6"] : []), "outside");
  await lab.ok(from, "run", "-d", "--name", "outsider", "--network", "outside", "skein/box", "sleep", "1000000");
  using outsider = await namespaceOf(lab, from, "outsider");
  using node = openNetNs(lab.host(from).netnsPath);
  using target = await namespaceOf(lab, to, boxOf(net, to));
  using rtnl = openRtnl(target);
  using receiver = new LabelReceiver(target);
  const vni = Number(/vxlanid_list": "(\d+)/.exec(await lab.ok(from, "network", "inspect", net))?.[1]);
  const ends = { source: await addressOf(lab, net, from), address: await addressOf(lab, net, to) };
  const send = (ns: NetNs, label: string) => {
    const packet = { ...ends, protocol: "udp", sourcePort: 9, port: 9, label } as const;
    const frame = labelledFrame("02:00:00:00:00:85", rtnl.link("eth0")?.mac ?? "", packet);
    const target = `${isIpv6 ? `UDP6:[${address}]` : `UDP4:${address}`}:${port},sourceport=${sourcePort++}`;
    ns.run(() => spawnSync("socat", ["-u", "-", target], { input: vxlanPacket(vni, frame), uid: NOBODY, gid: NOBODY }));
    return receiver.labels().includes(label);
  };

  const senders = [
    { label: "container", ns: outsider, table: "skein-tunnels" },
    { label: "local", ns: node, table: "skein-sealed" },
  ];
  for (const { label, ns, table } of senders) {
    const filter = (verb: string) => lab.in(from, "nft", `${verb} table inet ${table}`);
    await eventually(`the ${label} packet arrives without the filter`, async () => {
      await filter("flush");
      return send(ns, `${label} unfiltered`);
    });
    await eventually("the filter is repaired", async () => (await filter("list")).stdout.includes("drop"));
    send(ns, label);
  }
  // These packets follow the others on the same path.
  assert.ok(await reaches(lab, flow));
  assert.deepEqual(receiver.labels(), ["container unfiltered", "local unfiltered"]);
}
