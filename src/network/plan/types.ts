/**
 * What should be in a network namespace, as plain data. Links are named, never numbered: a plan
 * can be made, compared, printed and tested without a kernel.
 */
import type { DeviceSetting, PortRange } from "../../kernel/types.ts";
import type { PlannedIpsec } from "./ipsec.ts";
import type { PlannedTable } from "./nft-table.ts";
import type { PlannedWireguard } from "./wireguard.ts";
import type { NamespaceKey } from "../state.ts";
import type { IpvlanMode, MacvlanMode } from "../drivers/macvlan.ts";

export type DeviceSettings = Readonly<Partial<Record<DeviceSetting, string>>>;

/** Bytes of TCP that a device takes at once unless it is told otherwise. */
export const DEFAULT_GSO_MAX = 65_536;

interface LinkBase {
  readonly name: string;
  readonly mtu: number;
  /** Above the usual size, exactly so much; the usual size, no more than that. Undefined: nobody's matter. */
  readonly gsoMax?: number;
}

export interface InnerHalf {
  readonly namespace: NamespaceKey;
  readonly name: string;
  readonly mac: string;
  /** It is made so: by that a new one is told from one whose addresses the container took away. */
  readonly down?: boolean;
}

export type PlannedLink =
  | (LinkBase & {
      readonly kind: "bridge";
      readonly mac?: string;
      readonly alias: string;
      readonly byUser?: boolean;
      readonly settings?: DeviceSettings;
      /** Frames within it pass the firewall. Undefined: nobody's matter. */
      readonly filtersFrames?: boolean;
    })
  | (LinkBase & {
      readonly kind: "vxlan";
      readonly vni: number;
      readonly port: number;
      /** Outer source address. Always set, or the kernel may choose another than the one that was advertised. */
      readonly local: string;
      readonly master: string;
      readonly sources: PortRange;
      /** Source ports of the kernel's choice do as well: devices that are there need not be made anew. */
      readonly anySources?: boolean;
      /** Only where the host drops what this device would send in clear. */
      readonly sealed: boolean;
      /** Its packets leave by that namespace instead of the host's. */
      readonly below?: "wireguard";
    })
  | (LinkBase & { readonly kind: "wireguard"; readonly alias: string })
  /** The outer half of a veth pair; making it makes the inner half in the other namespace too. */
  | (LinkBase & {
      readonly kind: "veth";
      readonly master: string;
      readonly isolated: boolean;
      /** Frames may go back to where they came from. */
      readonly hairpin?: boolean;
      readonly alias: string;
      readonly inner: InnerHalf;
    })
  /** The inner half of a veth pair, made by the plan of the namespace that has the outer half. */
  | (LinkBase & {
      readonly kind: "inner";
      readonly mac: string;
      readonly outer: { readonly namespace: NamespaceKey; readonly name: string };
    })
  /** Made on a device of the host and moved in. */
  | (LinkBase & { readonly kind: "macvlan"; readonly mac: string; readonly lower: string; readonly mode: MacvlanMode })
  | (LinkBase & { readonly kind: "ipvlan"; readonly lower: string; readonly mode: IpvlanMode })
  | (LinkBase & { readonly kind: "dummy"; readonly alias: string })
  | (LinkBase & { readonly kind: "vlan"; readonly lower: string; readonly id: number; readonly alias: string })
  | { readonly kind: "loopback"; readonly name: "lo" };

export interface PlannedAddr {
  readonly link: string;
  readonly address: string;
  readonly prefix: number;
  /** "link": no source for what leaves by other devices. */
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
  /** `priority` is the highest number that it may have: it gets a lower one where another program's rule would precede it. */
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
  /** One line for a person: what this namespace is for. */
  readonly purpose: string;
  /**
   * Who else may put things here. "ours": nobody, all that is not planned goes. "shared": the host's or
   * a container's own things stay; only what carries our alias is ours.
   */
  readonly ownership: "ours" | "shared";
  /** Of a container that administers its own network: each thing is put there once, but for these sysctls (`reconcile/net-admin.ts`). */
  readonly handedOver?: { readonly ours: readonly string[] };
  readonly links: readonly PlannedLink[];
  readonly addrs: readonly PlannedAddr[];
  readonly routes: readonly PlannedRoute[];
  readonly rules: readonly PlannedRule[];
  readonly neighs: readonly PlannedNeigh[];
  readonly fdb: readonly PlannedFdb[];
  /** In a shared namespace: a routing table that is ours alone, with the rules that lead to it. */
  readonly ownTable?: number;
  /** Dotted name to value. Those of bridges are with their links. */
  readonly sysctls: Readonly<Record<string, string>>;
  readonly tables: readonly PlannedTable[];
  /** Devices whose packets pass the forward chain of iptables' own table, whatever its policy. */
  readonly passages?: readonly string[];
  /**
   * What becomes of packets that the host forwards for nobody of ours, where forwarding was off until we needed it. Undefined:
   * nobody's matter.
   */
  readonly strangers?: "drop" | "accept";
  /** Of the host: encryption of overlay networks. */
  readonly ipsec?: PlannedIpsec | undefined;
  readonly wireguard?: PlannedWireguard;
}

/** What a link that we made is known by in a shared namespace. */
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

/** What a rule that we made in somebody else's table is known by. */
export const RULE_MARK = "skeind";

/** A device's name as part of a sysctl's dotted name. */
export const sysctlName = (link: string): string => link.replaceAll(".", "/");

export const settingsOf = ({ settings = {} }: { readonly settings?: DeviceSettings }): [DeviceSetting, string][] =>
  Object.entries(settings) as [DeviceSetting, string][];

/** A device's setting as a sysctl's dotted name. */
export function settingPath(link: string, setting: DeviceSetting): string {
  const [family, name] = setting.split(".");
  return `net.${family}.conf.${sysctlName(link)}.${name}`;
}

/**
 * In namespaces of our own, frames within a bridge are no packets to be filtered. New namespaces have that on wherever
 * br_netfilter is loaded. The host's own switch is not ours (host.ts).
 */
export const bridgedIsNotRouted: Readonly<Record<string, string>> = {
  "net.bridge.bridge-nf-call-iptables": "0",
  "net.bridge.bridge-nf-call-ip6tables": "0",
  "net.bridge.bridge-nf-call-arptables": "0",
};

/** What the resolver and the balancer want to have in a sandbox. */
export interface SandboxExtras {
  readonly tables: readonly PlannedTable[];
  readonly routes?: readonly PlannedRoute[];
  readonly rules?: readonly PlannedRule[];
  readonly neighs?: readonly PlannedNeigh[];
  readonly sysctls?: Readonly<Record<string, string>>;
}
