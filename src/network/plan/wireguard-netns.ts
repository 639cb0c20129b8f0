/**
 * Plans the namespace `wireguard`. It contains only the host's WireGuard device, and is the underlay of the VXLAN
 * tunnels of WireGuard-encrypted overlays (`wireguard.ts`).
 */
import { MIN_WIREGUARD_MTU, type Underlay, underlayMtu, wireguardOverhead } from "../drivers/overlay.ts";
import type { NetworkState } from "../state.ts";
import { baseChain, type PlannedTable, RAW, tableOf } from "./nft-table.ts";
import { ALIAS_PREFIX, emptyPlan, type NamespacePlan } from "./types.ts";
import {
  DEVICE_NAME,
  insideAddress,
  INSIDE_PREFIX,
  insideNetwork,
  isHostBehindNat,
  peersOf,
  WIREGUARD_KEY,
  WIREGUARD_PORT,
  type WireguardInputs,
} from "./wireguard.ts";

/** Contains the prefixes of all relays. */
const UNIQUE_LOCAL = "fd00::/8";

/**
 * A manager forwards the packets that are addressed to its prefix, and swaps the prefixes of their addresses. WireGuard
 * accepts a source address from only one peer, so the receiver must see one in the manager's prefix.
 */
function relayTable(publicKey: string): PlannedTable {
  const move = (side: string, network: string) =>
    `ip6 ${side} set ip6 ${side} & ::ffff:ffff:ffff:ffff:ffff | ${network}`;
  const own = insideNetwork(publicKey);
  return tableOf("ip6", "skein-relay", [
    baseChain("prerouting", "filter", "prerouting", RAW, [
      `ip6 daddr ${own}/${INSIDE_PREFIX} ${move("saddr", own)} ${move("daddr", insideNetwork())}`,
    ]),
  ]);
}

export function planWireguard(
  world: Omit<WireguardInputs, "inside">,
  networks: readonly NetworkState[],
  underlay: Underlay,
): NamespacePlan {
  const { key, hosts } = world;
  const mtus = networks.map(({ spec }) => underlayMtu(spec, underlay));
  const outer = mtus.length > 0 ? Math.max(...mtus) : underlay.pathMtu;
  const isRelay = hosts.some(({ publicKey, isManager }) => isManager && publicKey === key.public);
  const mtu = Math.max(MIN_WIREGUARD_MTU, outer - wireguardOverhead(underlay.cluster?.dataPathAddress));
  return {
    ...emptyPlan(WIREGUARD_KEY, "the underlay of WireGuard-encrypted overlay networks", "ours"),
    links: [
      { kind: "loopback", name: "lo" },
      { kind: "wireguard", name: DEVICE_NAME, mtu, alias: `${ALIAS_PREFIX}to the other hosts` },
    ],
    addrs: [{ link: DEVICE_NAME, address: insideAddress(key.public), prefix: INSIDE_PREFIX }],
    routes: hosts.some(isHostBehindNat) ? [{ family: 6, dst: UNIQUE_LOCAL, link: DEVICE_NAME }] : [],
    sysctls: {
      "net.ipv6.conf.all.disable_ipv6": "0",
      "net.ipv6.conf.default.disable_ipv6": "0",
      "net.ipv6.conf.all.forwarding": isRelay ? "1" : "0",
    },
    tables: isRelay ? [relayTable(key.public)] : [],
    wireguard: { device: DEVICE_NAME, key, port: WIREGUARD_PORT, peers: peersOf(world) },
  };
}
