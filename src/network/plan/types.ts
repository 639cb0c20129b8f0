/**
 * The desired contents of a network namespace, as plain data. Links are identified by name, never by index, so plans
 * can be built, compared, printed and tested without a kernel.
 */
import type { DeviceSetting, PortRange } from "../../kernel/types.ts";
import type { PlannedIpsec } from "./ipsec.ts";
import type { PlannedTable } from "./nft-table.ts";
import type { PlannedWireguard } from "./wireguard.ts";
import type { NamespaceKey } from "../state.ts";
import type { IpvlanMode, MacvlanMode } from "../drivers/macvlan.ts";

export type DeviceSettings = Readonly<Partial<Record<DeviceSetting, string>>>;

export const withoutIpv6: DeviceSettings = { "ipv6.disable_ipv6": "1" };
/** Keeps a container from becoming the router of the namespace that has its bridge. */
export const withoutRouterAdvertisements: DeviceSettings = { "ipv6.accept_ra": "0" };

/** A device with a smaller MTU has no IPv6, and no sysctls for it. */
export const MIN_IPV6_MTU = 1280;

/** A device's default GSO size limit in bytes. */
export const DEFAULT_GSO_MAX = 65_536;

interface LinkBase {
  readonly name: string;
  readonly mtu: number;
  /**
   * The GSO size limit. A value above the default is enforced exactly, while the default is only an upper bound. If it
   * is undefined, the limit is left alone.
   */
  readonly gsoMax?: number;
  readonly settings?: DeviceSettings;
}

export interface InnerHalf {
  readonly namespace: NamespaceKey;
  readonly name: string;
  readonly mac: string;
  /** Create the link down, which distinguishes a new link from one whose addresses the container removed. */
  readonly down?: boolean;
}

export type PlannedLink =
  | (LinkBase & {
      readonly kind: "bridge";
      readonly mac?: string;
      readonly alias: string;
      readonly byUser?: boolean;
      /** Addresses (CIDR) to remove unless they are planned. Any other address of a bridge on the host is the user's. */
      readonly formerAddresses?: readonly string[];
      /** Whether bridged frames pass the firewall. If it is undefined, the setting is left alone. */
      readonly filtersFrames?: boolean;
      /** See `Link.ignoresLinkLocal`. If it is undefined, the setting is left alone. */
      readonly ignoresLinkLocal?: boolean;
    })
  | (LinkBase & {
      readonly kind: "vxlan";
      readonly vni: number;
      readonly port: number;
      /** Outer source address. Always set, or the kernel may choose another than the one that was advertised. */
      readonly local: string;
      readonly master: string;
      readonly sources: PortRange;
      /** The kernel's default source ports are acceptable too, so existing devices need not be recreated. */
      readonly anySources?: boolean;
      /** Create the device only if the host drops the plaintext that it would send. */
      readonly sealed: boolean;
      /** The underlay namespace, if it is not the host's. */
      readonly below?: "wireguard";
    })
  | (LinkBase & { readonly kind: "wireguard"; readonly alias: string })
  /** The outer end of a veth pair. Creating it also creates the inner end in the other namespace. */
  | (LinkBase & {
      readonly kind: "veth";
      readonly master: string;
      readonly isolated: boolean;
      /** Frames may leave through the port on which they arrived. */
      readonly hairpin?: boolean;
      /** The port drops packets from or to 127.0.0.0/8, even while the host has no firewall rules. */
      readonly filtersLoopback?: boolean;
      readonly alias: string;
      readonly inner: InnerHalf;
    })
  /** The inner end of a veth pair, created by the plan of the namespace that has the outer end. */
  | (LinkBase & {
      readonly kind: "inner";
      readonly mac: string;
      readonly outer: { readonly namespace: NamespaceKey; readonly name: string };
    })
  /** Created on a host device and moved into the namespace. */
  | (LinkBase & { readonly kind: "macvlan"; readonly mac: string; readonly lower: string; readonly mode: MacvlanMode })
  | (LinkBase & { readonly kind: "ipvlan"; readonly lower: string; readonly mode: IpvlanMode })
  | (LinkBase & { readonly kind: "dummy"; readonly alias: string })
  | (LinkBase & { readonly kind: "vlan"; readonly lower: string; readonly id: number; readonly alias: string })
  | { readonly kind: "loopback"; readonly name: "lo" };

export interface PlannedAddr {
  readonly link: string;
  readonly address: string;
  readonly prefix: number;
  /** "link": the address is not used as a source on other devices. */
  readonly scope?: "link";
}

export interface PlannedRoute {
  readonly dst: string;
  readonly family: 4 | 6;
  readonly link: string;
  readonly gateway?: string;
  readonly table?: number;
  readonly onlink?: boolean;
}

export interface PlannedRule {
  readonly family: 4 | 6;
  readonly priority: number;
  readonly mark: number;
  readonly mask: number;
  readonly table: number;
  readonly asKernel?: boolean;
  /** `priority` is an upper bound: the rule gets a lower number if another program's rule would precede it. */
  readonly first?: boolean;
}

export interface PlannedNeigh {
  readonly link: string;
  readonly address: string;
  readonly mac: string;
}

export interface PlannedFdb {
  readonly link: string;
  readonly mac: string;
  readonly dst: string;
}

export interface NamespacePlan {
  readonly key: NamespaceKey;
  /** A one-line description of the namespace. */
  readonly purpose: string;
  /**
   * "ours": Skein owns the namespace and deletes everything unplanned. "shared": Skein manages only objects with its
   * alias, and leaves those of the host or the container alone.
   */
  readonly ownership: "ours" | "shared";
  /**
   * Set for a container that administers its own network. Objects are created once and not repaired, except these
   * sysctls (`reconcile/net-admin.ts`).
   */
  readonly handedOver?: { readonly ours: readonly string[] };
  readonly links: readonly PlannedLink[];
  readonly addrs: readonly PlannedAddr[];
  readonly routes: readonly PlannedRoute[];
  readonly rules: readonly PlannedRule[];
  readonly neighs: readonly PlannedNeigh[];
  readonly fdb: readonly PlannedFdb[];
  /** In a shared namespace: a routing table that Skein owns, along with the rules that select it. */
  readonly ownTable?: number;
  /** Values by dotted name. A bridge's sysctls are part of its link. */
  readonly sysctls: Readonly<Record<string, string>>;
  readonly tables: readonly PlannedTable[];
  /** Devices that get accept rules in iptables' FORWARD chain, so that its policy does not affect them. */
  readonly forwardAccepts?: readonly string[];
  /** Those devices are also accepted ahead of a rule that drops or rejects everything. */
  readonly isDenialPolicy?: boolean;
  /**
   * The FORWARD policy for unrelated traffic, if Skein enabled forwarding. If it is undefined, the policy is left
   * alone.
   */
  readonly forwardPolicy?: "drop" | "accept";
  /** Host only: IPsec for encrypted overlays. */
  readonly ipsec?: PlannedIpsec | undefined;
  readonly wireguard?: PlannedWireguard;
}

/** The alias prefix that identifies Skein's links in a shared namespace. */
export const ALIAS_PREFIX = "skeind: ";

export const emptyPlan = (key: NamespaceKey, purpose: string, ownership: "ours" | "shared"): NamespacePlan => ({
  key,
  purpose,
  ownership,
  links: [],
  addrs: [],
  routes: [],
  rules: [],
  neighs: [],
  fdb: [],
  sysctls: {},
  tables: [],
});

/** The comment that identifies Skein's rules in another program's table. */
export const RULE_MARK = "skeind";

/** Escapes a device name for use in a dotted sysctl name. */
export const sysctlName = (link: string): string => link.replaceAll(".", "/");

export const settingsOf = ({ settings = {} }: { readonly settings?: DeviceSettings }): [DeviceSetting, string][] =>
  Object.entries(settings) as [DeviceSetting, string][];

/** A device's setting as a sysctl's dotted name. */
export function settingPath(link: string, setting: DeviceSetting): string {
  const [family, name] = setting.split(".");
  return `net.${family}.conf.${sysctlName(link)}.${name}`;
}

/**
 * Disables br_netfilter in Skein's own namespaces, where it is on by default if the module is loaded. The host's
 * setting is left alone (host.ts).
 */
export const bridgedIsNotRouted: Readonly<Record<string, string>> = {
  "net.bridge.bridge-nf-call-iptables": "0",
  "net.bridge.bridge-nf-call-ip6tables": "0",
  "net.bridge.bridge-nf-call-arptables": "0",
};

/** The objects that DNS and load balancing add to a sandbox's plan. */
export interface SandboxExtras {
  readonly tables: readonly PlannedTable[];
  readonly routes?: readonly PlannedRoute[];
  readonly rules?: readonly PlannedRule[];
  readonly neighs?: readonly PlannedNeigh[];
  readonly sysctls?: Readonly<Record<string, string>>;
}
