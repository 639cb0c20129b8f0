/**
 * Plans the namespace `wireguard`. It contains only the host's WireGuard device, and is the underlay of the VXLAN
 * tunnels of WireGuard-encrypted overlays (`wireguard.ts`).
 */
import { MIN_WIREGUARD_MTU, type Underlay, underlayMtu, wireguardOverhead } from "../drivers/overlay.ts";
import type { NetworkState } from "../state.ts";
import { ALIAS_PREFIX, emptyPlan, type NamespacePlan } from "./types.ts";
import {
  DEVICE_NAME,
  insideAddress,
  INSIDE_PREFIX,
  peersOf,
  WIREGUARD_KEY,
  WIREGUARD_PORT,
  type WireguardInputs,
} from "./wireguard.ts";

export function planWireguard(
  world: Omit<WireguardInputs, "inside">,
  networks: readonly NetworkState[],
  underlay: Underlay,
): NamespacePlan {
  const { key } = world;
  const outer = Math.max(...networks.map(({ spec }) => underlayMtu(spec, underlay)));
  const mtu = Math.max(MIN_WIREGUARD_MTU, outer - wireguardOverhead(underlay.cluster?.dataPathAddress));
  return {
    ...emptyPlan(WIREGUARD_KEY, "the underlay of WireGuard-encrypted overlay networks", "ours"),
    links: [
      { kind: "loopback", name: "lo" },
      { kind: "wireguard", name: DEVICE_NAME, mtu, alias: `${ALIAS_PREFIX}to the other hosts` },
    ],
    addrs: [{ link: DEVICE_NAME, address: insideAddress(key.public), prefix: INSIDE_PREFIX }],
    sysctls: { "net.ipv6.conf.all.disable_ipv6": "0", "net.ipv6.conf.default.disable_ipv6": "0" },
    wireguard: { device: DEVICE_NAME, key, port: WIREGUARD_PORT, peers: peersOf(world) },
  };
}
