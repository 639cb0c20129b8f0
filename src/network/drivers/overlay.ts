/** Options of overlay networks. */
import { parseCidr, type Subnet } from "../../base/net/address.ts";
import { type DualStack, dualStackOf } from "../../base/net/dual-stack.ts";
import { invalid, notImplemented } from "../../base/errors.ts";
import type { IpamPool, NetworkSpec } from "../types.ts";
import { mtuOption } from "./options.ts";

const VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list";
/** VXLAN overhead in bytes: inner Ethernet 14, VXLAN 8, UDP 8, and IPv4 20 or IPv6 40. */
const vxlanOverhead = (dataPathAddress = ""): number => (dataPathAddress.includes(":") ? 70 : 50);
/** Additional ESP overhead: header 8, IV 8, ICV 8. The 2-byte trailer is padded to end on a multiple of four. */
const espOverhead = { around: 24, trailer: 2 } as const;

/** WireGuard overhead in bytes: header 16, authentication tag 16, UDP 8, and IPv4 20 or IPv6 40. */
export const wireguardOverhead = (dataPathAddress = ""): number => (dataPathAddress.includes(":") ? 80 : 60);

/** The WireGuard device carries IPv6, so it cannot have a smaller MTU. */
export const MIN_WIREGUARD_MTU = 1280;
/** WireGuard pads a packet to a multiple of this, though not beyond its device's MTU. */
const WIREGUARD_BLOCK = 16;

/** The properties of the underlay network that determine an overlay's MTU. */
export interface Underlay {
  readonly pathMtu: number;
  readonly cluster: { readonly dataPathAddress: string } | undefined;
}

export interface OverlaySubnet {
  readonly subnet: Subnet;
  /** The address of the subnet's bridge `br<n>` without a prefix length, or "" if it has none. */
  readonly gateway: string;
  readonly vni: number;
}

export interface OverlayOptions {
  /** The IPv4 subnets, each with its own bridge and tunnel. */
  readonly subnets: readonly OverlaySubnet[];
  /** The mapping of the first subnet to IPv6; undefined for IPv4-only networks. */
  readonly dual: DualStack | undefined;
  /** The IPv6 address of the bridge `br0` without a prefix length, or "" if it has none. */
  readonly gateway6: string;
  readonly encryption: EncryptionMode;
  readonly mtu: number;
}

/**
 * How traffic between hosts is encrypted. Docker only checks that the option is present; its value is a Skein
 * extension.
 */
export type EncryptionMode = "none" | "esp" | "wireguard";
export const encryptionOf = ({ options }: Pick<NetworkSpec, "options">): EncryptionMode => {
  if (!Object.hasOwn(options, "encrypted")) return "none";
  return options.encrypted?.toLowerCase() === "wireguard" ? "wireguard" : "esp";
};

export type OverlaySpec = Pick<NetworkSpec, "options" | "ipam" | "enableIPv6">;

/** Returns an overlay's IPv4-to-IPv6 mapping, if it has IPv6. */
export const dualStack = (spec: Pick<OverlaySpec, "ipam" | "enableIPv6">): DualStack | undefined =>
  spec.enableIPv6 ? dualStackOf(spec.ipam.config) : undefined;

/** Returns the MTU from the network's options, or else the path MTU. */
export const underlayMtu = (spec: Pick<OverlaySpec, "options">, underlay: Underlay): number =>
  mtuOption(spec.options, underlay.pathMtu);

/** Whether the user configured an MTU that exceeds the path MTU. */
export const isTooLarge = (spec: Pick<OverlaySpec, "options">, underlay: Underlay): boolean =>
  underlayMtu(spec, underlay) > underlay.pathMtu;

const anyUnderlay: Underlay = { pathMtu: 1500, cluster: undefined };

export function parseOverlay(spec: OverlaySpec, underlay: Underlay = anyUnderlay): OverlayOptions {
  if ("dsr" in spec.options) throw notImplemented("the overlay option dsr");
  const list = spec.options[VNI_OPTION];
  if (!list) throw invalid("no VNI provided");
  const vnis = list.split(",").map((text) => {
    const vni = Number(text);
    if (!/^\d+$/.test(text) || vni < 1 || vni > 0xffffff) throw invalid(`invalid vxlan id value "${text}" passed`);
    return vni;
  });
  const isIpv6 = (pool: IpamPool) => pool.subnet.includes(":");
  const ipv4 = spec.ipam.config.filter((pool) => !isIpv6(pool));
  if (ipv4.length === 0) throw invalid("ipv4 pool is empty");
  const subnets = ipv4.map((pool, index) => {
    const parsed = parseCidr(pool.subnet);
    const vni = vnis[index];
    if (!parsed) throw invalid(`invalid subnet ${pool.subnet}: invalid CIDR block notation`);
    if (vni === undefined) throw invalid("insufficient vnis passed to overlay network");
    return { subnet: parsed.subnet, gateway: pool.gateway?.split("/")[0] ?? "", vni };
  });
  const dual = dualStack(spec);
  const gateway6 = (dual && spec.ipam.config.find(isIpv6)?.gateway?.split("/")[0]) ?? "";
  return {
    subnets,
    dual,
    gateway6,
    encryption: encryptionOf(spec),
    mtu: innerMtu(underlayMtu(spec, underlay), encryptionOf(spec), underlay),
  };
}

/** Returns the container MTU: the underlay MTU minus the tunnel overhead. */
function innerMtu(outer: number, encryption: EncryptionMode, { cluster, pathMtu }: Underlay): number {
  const dataPathAddress = cluster?.dataPathAddress;
  const around = vxlanOverhead(dataPathAddress);
  if (encryption === "none") return outer - around;
  if (encryption === "wireguard") {
    const overhead = wireguardOverhead(dataPathAddress);
    const room = Math.max(outer, pathMtu) - overhead;
    // On a narrow path, such as Tailscale's, the device's MTU does not keep the padding within the path's.
    const fitting = room < MIN_WIREGUARD_MTU ? room - (room % WIREGUARD_BLOCK) : room;
    // Hosts use IPv6 addresses inside the WireGuard tunnel.
    return Math.min(outer - overhead, fitting) - vxlanOverhead("::");
  }
  const header = dataPathAddress?.includes(":") ? 40 : 20;
  const payload = outer - header - espOverhead.around;
  return payload - (payload % 4) - espOverhead.trailer - (around - header);
}
