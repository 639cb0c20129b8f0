/**
 * What one bridge network is on the host, apart from who is on it. A network's description never changes, so each is worked
 * out once: a host with a thousand networks plans the one that is new.
 */
import { createHash } from "node:crypto";
import { formatSubnet, parseCidr, randomMac } from "../../base/net/address.ts";
import { type BridgeOptions, parseBridge } from "../drivers/bridge.ts";
import type { NetworkState } from "../state.ts";
import type { NetworkSpec } from "../types.ts";
import { ALIAS_PREFIX, type PlannedAddr, type DeviceSettings, type PlannedLink } from "./types.ts";

export interface BridgePart {
  readonly options: BridgeOptions;
  readonly link: PlannedLink;
  /** The same, with the firewall between its ports. */
  readonly filteredLink: PlannedLink;
  readonly addrs: readonly PlannedAddr[];
  readonly internal: boolean;
  /** The device as nftables take it, and as its own neighbour where containers may talk to each other. */
  readonly quoted: string;
  readonly within: string | undefined;
  /** Some of it can be reached from elsewhere without translation. */
  readonly isEntered: boolean;
  /** Rules that give what leaves by other devices the host's address. */
  readonly masquerade: readonly string[];
}

const known = new WeakMap<NetworkSpec, BridgePart>();
const knownByUser = new WeakMap<NetworkSpec, BridgePart>();

export function bridgePart({ spec, bridgeByUser }: NetworkState): BridgePart {
  const parts = bridgeByUser ? knownByUser : known;
  const part = parts.get(spec) ?? make(spec, bridgeByUser);
  parts.set(spec, part);
  return part;
}

function make(spec: NetworkSpec, byUser: boolean): BridgePart {
  const options = parseBridge(spec);
  const name = options.bridge;
  const quoted = `"${name}"`;
  const link: PlannedLink = {
    kind: "bridge",
    name,
    mtu: options.mtu,
    alias: `${ALIAS_PREFIX}network ${spec.name}`,
    settings: settingsOf(spec),
    // Left to itself a bridge takes its MAC from its ports, and neighbours lose it whenever a port goes.
    ...(byUser ? { byUser: true } : { mac: stableMac(spec.id), filtersFrames: false }),
  };
  return {
    ...{ options, quoted, internal: spec.internal },
    within: options.icc ? `${quoted} . ${quoted}` : undefined,
    isEntered: options.trusted.length > 0 || options.modes[4] !== "nat" || options.modes[6] !== "nat",
    link,
    filteredLink: { ...link, filtersFrames: true },
    addrs: addrsOf(spec, options),
    masquerade: masqueradeOf(spec, options),
  };
}

const stableMac = (id: string): string =>
  randomMac((size) => createHash("sha256").update(id).digest().subarray(0, size));

function addrsOf(spec: NetworkSpec, options: BridgeOptions): PlannedAddr[] {
  return spec.ipam.config.flatMap((pool): PlannedAddr[] => {
    const subnet = parseCidr(pool.subnet)?.subnet;
    // The gateway may be somebody else on the same wire, or nobody.
    if (subnet && (options.modes[subnet.family] === "isolated" || (subnet.family === 4 && options.inhibitIpv4)))
      return [];
    return subnet && pool.gateway ? [{ link: options.bridge, address: pool.gateway, prefix: subnet.prefix }] : [];
  });
}

function settingsOf(spec: NetworkSpec): DeviceSettings {
  return {
    // Published ports answer on 127.0.0.1 too: such packets may leave through the bridge after their DNAT.
    "ipv4.route_localnet": "1",
    "ipv6.disable_ipv6": spec.enableIPv6 ? "0" : "1",
    // Nobody has our addresses. The kernel looks for that all the same, for up to two seconds from the bridge's first
    // port on, and meanwhile asks for no neighbour (it would ask from the bridge's link-local address) and drops what is
    // to be forwarded. The delay is one that it keeps even where it sends no probe.
    ...(spec.enableIPv6 && { "ipv6.dad_transmits": "0", "ipv6.router_solicitation_delay": "0" }),
  };
}

/** A name as nftables take it between quotes: whatever a user called his network, it ends no word and no line. */
const commentOf = (name: string): string => name.replace(/[^ !#-[\]-~]/g, "?").slice(0, 100);

function masqueradeOf(spec: NetworkSpec, options: BridgeOptions): string[] {
  if (!options.masquerade || spec.internal) return [];
  return spec.ipam.config.flatMap((pool) => {
    const subnet = parseCidr(pool.subnet)?.subnet;
    if (!subnet || options.modes[subnet.family] === "routed" || options.modes[subnet.family] === "isolated") return [];
    const ip = subnet.family === 4 ? "ip" : "ip6";
    const source = subnet.family === 4 ? options.hostIpv4 : options.hostIpv6;
    const to = source ? `snat ${ip} to ${source}` : "masquerade";
    const match = `${ip} saddr ${formatSubnet(subnet)} oifname != "${options.bridge}"`;
    return [`${match} ${to} comment "${commentOf(spec.name)}"`];
  });
}
