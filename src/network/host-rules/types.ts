/** The rules that other programs have put in the host's firewall. */
import type { PolicyFamily } from "../../kernel/netfilter/iptables.ts";
import type { InputTable } from "./input/types.ts";
import type { FilterTable } from "./iptables-rules.ts";
import type { ListedChain, ListedNftRule } from "./nft-rules.ts";

export interface UnreadableTable {
  /** The table's family and name, such as "inet filter". */
  readonly table: string;
  readonly reason: string;
  /** Whether forwarded IPv4 packets pass it. */
  readonly filtersMesh: boolean;
}

export interface HostRules {
  /** The filter tables of iptables-nft and iptables-legacy. */
  readonly filters: readonly (FilterTable & { readonly family: PolicyFamily })[];
  /** The other nftables rules for forwarded IPv4 packets. */
  readonly native: readonly ListedNftRule[];
  /** The other nftables tables that filter the host's IPv6 input. They are read only if `filters` has IPv4 rules. */
  readonly ipv6Tables?: readonly (readonly ListedChain[])[];
  /** The input rules of iptables and nftables. */
  readonly input?: readonly InputTable[];
  readonly unreadable?: readonly UnreadableTable[];
}

export const noHostRules: HostRules = { filters: [], native: [] };
