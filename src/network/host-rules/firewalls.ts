/** Finds the firewalls that filter this host's input, for advice on blocked ports. */
import { type FirewallChain, type HostFirewall, hostFirewalls } from "../../base/net/firewall-advice.ts";
import { policyFamilies, saveLegacyFilter } from "../../kernel/netfilter/iptables.ts";
import type { Nft } from "../../kernel/types.ts";
import { parseFilter } from "./iptables-rules.ts";
import { filtersInput, foreignChains } from "./reader.ts";

function legacyChains(family: string, saved = ""): FirewallChain[] {
  const { chains, policies } = parseFilter(saved);
  return [...chains].map(([name, rules]) => ({
    family,
    table: "filter",
    name,
    filtersInput: name === "INPUT" && (rules.length > 0 || policies.get(name) === "DROP"),
  }));
}

export const firewallsOf = (nft: Nft): HostFirewall[] =>
  hostFirewalls([
    ...foreignChains(nft).map((chain) => ({ ...chain, filtersInput: filtersInput(nft, chain) })),
    ...policyFamilies.flatMap((family) => legacyChains(family, saveLegacyFilter(family))),
  ]);
