/**
 * Routing mesh, first hop: the host that the client connects to. Table `ip skein-ingress`.
 *
 * 1. The client sends to published port P at any address of this host. nat `prerouting` (`output` for local programs)
 *    picks the destination once per connection (`published`), and preserves P and the client's address. A port may be
 *    restricted to some addresses or subnets (`bound`). At 127.0.0.1 only local programs can reach it.
 *
 * Fast path, through the host's ingress veth (plan/ingress-veth.ts):
 * 2. DNAT to the ingress address of a random task, which is all that ingress_sbox would do. The connection and each of
 *    its packets towards the task get the veth's fwmark (`arriving`, `sending`), and a policy rule routes the mark to
 *    the veth. Packets of local programs are rerouted after DNAT, so they need the mark before it.
 * 3. The packet crosses the ingress network to a local or remote task (mesh-task.ts). The MTU is smaller there, so
 *    `leaving` clamps the TCP MSS. A marked packet that would leave by another device is dropped: the policy rule was
 *    removed, and it would reach a foreign host that has the task's address. The table stays as long as the veth does,
 *    even without ports, because connections outlive their port.
 * 4. The veth accepts only replies (`answers`), so the ingress network cannot open connections to the host. Replies are
 *    marked too, so that the reverse path filter uses the veth's rule, unless the host's own policy has marked them.
 *
 * Through ingress_sbox (mesh-sandbox.ts), as in Docker:
 * 2. DNAT to the address of ingress_sbox on docker_gwbridge. This applies to clients whose address is meaningless or
 *    ambiguous beyond this host (`near`: loopback, containers, the ingress subnet) or is local to a task
 *    (`local-to-tasks`), to ports with tasks that need masquerading (on Docker nodes, or with `skein.mesh=masquerade`),
 *    to ports for which the host's firewall distinguishes the paths (host-rules/mesh-path.ts), to local programs if the
 *    ingress network uses IPsec (plan/drop-plaintext.ts), and to everything when there is no ingress veth.
 * 3. host -> docker_gwbridge -> ingress_sbox. Loopback clients, containers on docker_gwbridge and addresses in the
 *    ingress subnet are masqueraded.
 * 4. Replies return on the same path, and conntrack reverses the NAT.
 *
 * Loopback clients need `route_localnet` on docker_gwbridge (`meshHostSysctls`), which in turn needs the bridge
 * firewall's guard for 127.0.0.0/8 (plan/firewall.ts).
 */
import {
  baseChain,
  chain,
  DSTNAT,
  intervalSet,
  MANGLE,
  namedSet,
  ofAddresses,
  type PlannedTable,
  SRCNAT,
  type TablePart,
  tableOf,
} from "../plan/nft-table.ts";
import { STAND_IN_OF_PACKET } from "./affinity.ts";
import { CLAMP_MSS, hex, portDnatRules, portKey, quoted } from "./nft-fragments.ts";
import type { MeshHost, MeshIngressVeth } from "./types.ts";

/** Chain priority: after the host's own marks (-150), before DNAT (-100). */
const MARKING = -140;

export function meshHostTable(state: MeshHost): PlannedTable {
  const bridge = quoted(state.bridge);
  const { leg } = state;
  const toSandbox = `dnat to ${state.sandbox}`;
  const found = leg ? "goto published" : toSandbox;
  const publish = (action: string) => [
    `fib daddr type local meta l4proto . th dport @ports ${action}`,
    // Avoid `meta l4proto`: in an interval set, nft adds a byte swap for this one-byte field, which newer kernels
    // reject.
    `fib daddr type local ip daddr . ip protocol . th dport @bound ${action}`,
  ];
  const ports: string[] = [];
  const bound: string[] = [];
  for (const port of state.ports) {
    if (!port.bound) ports.push(portKey(port));
    for (const subnet of port.bound ?? []) bound.push(`${subnet} . ${portKey(port)}`);
  }
  const sticky = state.ports.filter(({ isSticky }) => isSticky).map(portKey);
  const from = (subnet: string) => `oifname ${bridge} ip saddr ${subnet} ct status dnat`;
  const toStandIn = `ip daddr ${state.sandbox} meta l4proto . th dport @sticky snat to ${STAND_IN_OF_PACKET}`;
  return tableOf("ip", "skein-ingress", [
    namedSet("ports", "inet_proto . inet_service", ports),
    intervalSet("bound", "ipv4_addr . inet_proto . inet_service", bound),
    ...(leg ? fastPath(leg, toSandbox) : []),
    // The kernel's martian check runs only at routing, so external packets for 127.0.0.1 still get here.
    baseChain("prerouting", "nat", "prerouting", DSTNAT, ["ip daddr 127.0.0.0/8 return", ...publish(found)]),
    baseChain("output", "nat", "output", DSTNAT, publish(leg?.excludesHost ? toSandbox : found)),
    ...(sticky.length > 0 ? [namedSet("sticky", "inet_proto . inet_service", sticky)] : []),
    baseChain("postrouting", "nat", "postrouting", SRCNAT, [
      ...(sticky.length > 0 ? [`${from(state.ingressSubnet)} ${toStandIn}`] : []),
      ...["127.0.0.0/8", state.bridgeSubnet, state.ingressSubnet].map((subnet) => `${from(subnet)} masquerade`),
    ]),
  ]);
}

function fastPath(leg: MeshIngressVeth, toSandbox: string): TablePart[] {
  const device = quoted(leg.device);
  const others = hex(~leg.mask >>> 0);
  const marked = `ct mark and ${hex(leg.mask)} == ${hex(leg.mark)}`;
  const mark = `meta mark set meta mark and ${others} or ${hex(leg.mark)}`;
  const tasks = portDnatRules("tasks", leg.ports);
  return [
    intervalSet("near", "ipv4_addr", leg.near),
    ofAddresses(namedSet("local-to-tasks", "ipv4_addr", leg.localToTasks)),
    namedSet("short", "inet_proto . inet_service", leg.ports.map(portKey)),
    tasks.map,
    ...tasks.chains,
    chain("published", [
      `ip saddr @near ${toSandbox}`,
      `ip saddr @local-to-tasks ${toSandbox}`,
      `meta l4proto . th dport != @short ${toSandbox}`,
      `ct mark set ct mark and ${others} or ${hex(leg.mark)}`,
      mark,
      "meta l4proto . th dport vmap @tasks",
    ]),
    chain("answer", [
      `meta mark and ${others} == 0 meta mark set ${hex(leg.mark)} accept`,
      `meta mark set meta mark and ${others}`,
    ]),
    chain("answers", [`ct direction reply ${marked} goto answer`, "drop"]),
    baseChain("arriving", "filter", "prerouting", MARKING, [`iifname ${device} goto answers`, `${marked} ${mark}`]),
    baseChain("sending", "filter", "output", MARKING, [`${marked} ct direction original ${mark}`]),
    chain("departure", [`oifname ${device} ${CLAMP_MSS}`, `oifname != ${device} ct direction original drop`]),
    baseChain("leaving", "filter", "postrouting", MANGLE, [`${marked} goto departure`]),
  ];
}

export function meshHostSysctls(state: Pick<MeshHost, "bridge">): Record<string, string> {
  return {
    "net.ipv4.ip_forward": "1",
    [`net.ipv4.conf.${state.bridge.replaceAll(".", "/")}.route_localnet`]: "1",
  };
}
