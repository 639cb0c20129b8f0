/** The rules that other programs have put in the host's firewall. */
import type { PolicyFamily } from "../../kernel/netfilter/iptables.ts";
import type { FilterTable } from "./iptables-rules.ts";
import type { ListedNftRule } from "./nft-rules.ts";

export interface HostRules {
  /** The filter tables of iptables-nft and iptables-legacy. */
  readonly filters: readonly (FilterTable & { readonly family: PolicyFamily })[];
  /** The other nftables rules for forwarded IPv4 packets. */
  readonly native: readonly ListedNftRule[];
  /** Whether an nftables firewall decides which IPv6 connections the host accepts. */
  readonly filtersIpv6Input: boolean;
}

export const noHostRules: HostRules = { filters: [], native: [], filtersIpv6Input: false };
