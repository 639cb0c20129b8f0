/** Reads the rules that other programs have put in the host's firewall. */
import type { Clock } from "../../base/time/clock.ts";
import { usedLegacyFilter } from "../../kernel/netfilter/forward-chains.ts";
import { listForeignTable } from "../../kernel/netfilter/host-programs.ts";
import { policyFamilies, saveNftFilter } from "../../kernel/netfilter/iptables.ts";
import type { Nft, Rtnl, TableName } from "../../kernel/types.ts";
import { OPERATOR_TABLE } from "../balancer/user-chain.ts";
import { TABLE_PREFIX } from "../plan/nft-table.ts";
import { RULE_MARK } from "../plan/types.ts";
import { parseWithJump } from "./mesh-path.ts";
import { containerBridge } from "./matches.ts";
import { forwardRulesIn } from "./nft-rules.ts";
import type { HostRules } from "./types.ts";

/** Skein's interfaces share one of its zones (`../maintenance/firewalld.ts`), so it treats them alike. */
const FIREWALLD = "inet firewalld";
/** nft reads every element of a blocklist to list its table. The listing is reused for this multiple of that time. */
const REUSE_FACTOR = 30;

interface ChainItem {
  readonly chain: { family: TableName["family"]; table: string; name: string; hook?: string; policy?: string };
}

function foreignChains(nft: Nft) {
  const chains = ((nft.list("chains") ?? []) as Partial<ChainItem>[]).flatMap(({ chain }) => chain ?? []);
  return (
    chains
      .map((chain) => ({ ...chain, id: `${chain.family} ${chain.table}` }))
      // nft has no way to quote other names.
      .filter(({ id, table }) => /^(ip6?|inet) [\w./-]+$/.test(id) && !table.startsWith(TABLE_PREFIX))
  );
}

/** Most hosts have only Skein's accept rules and its jumps to the operator's chains, and need no program to be run. */
function hasForeignRules(nft: Nft, table: TableName): boolean {
  const chains = nft.rules(table).flatMap(({ chain, comment }) => (comment === RULE_MARK ? [] : chain));
  const ours =
    `${table.family} ${table.name}` === OPERATOR_TABLE
      ? "forward,input"
      : table.name === "filter" && table.family !== "inet"
        ? "FORWARD"
        : "";
  return chains.length > 0 && chains.sort().join() !== ours;
}

/** Whether other machines can reach this host over IPv6. */
export const hasIpv6Uplink = (rtnl: Rtnl): boolean =>
  rtnl
    .addrs()
    .some(
      ({ address, link }) => /^([23]...|f[cd]..):/.test(address) && !containerBridge.test(rtnl.link(link)?.name ?? ""),
    );

export class HostRulesReader {
  readonly #nft: Nft;
  readonly #clock: Clock;
  readonly #listings = new Map<string, { readonly text: string; readonly until: number }>();
  /** Whether the last result includes an earlier listing. */
  isStale = false;

  constructor(nft: Nft, clock: Clock) {
    this.#nft = nft;
    this.#clock = clock;
  }

  async read(): Promise<HostRules> {
    this.isStale = false;
    for (const [table, { until }] of this.#listings) if (until <= this.#clock.steady()) this.#listings.delete(table);
    const chains = foreignChains(this.#nft);
    const forwarding = chains.filter(({ hook, id }) => hook === "forward" && id !== FIREWALLD);
    const withRules = forwarding.filter(
      ({ family, table }) => family !== "ip6" && hasForeignRules(this.#nft, { family, name: table }),
    );
    const tables = new Set(withRules.map(({ id }) => id));
    const filters: HostRules["filters"][number][] = [];
    for (const family of policyFamilies) {
      const saved = hasForeignRules(this.#nft, { family, name: "filter" }) ? await saveNftFilter(family) : undefined;
      for (const text of [saved, usedLegacyFilter(family)]) if (text) filters.push({ family, ...parseWithJump(text) });
      // iptables does not show a table to which nft has added rules or base chains.
      const hasOtherHook = forwarding.some(({ id, name }) => id === `${family} filter` && name !== "FORWARD");
      if (saved?.includes("*filter") && !hasOtherHook) tables.delete(`${family} filter`);
    }
    const listings = [];
    for (const table of tables) listings.push(await this.#list(table));
    const native = listings.flatMap(forwardRulesIn);
    const filtersIpv6Input =
      chains.some(
        ({ id, family, hook, policy }) =>
          id === FIREWALLD || (hook === "input" && policy === "drop" && family !== "ip"),
      ) ||
      native.some(
        ({ table, text }) => table === OPERATOR_TABLE && /^(?!.*\bip [sd]addr).*\b(drop|reject)\b/.test(text),
      );
    return { filters, native, filtersIpv6Input };
  }

  async #list(table: string): Promise<string> {
    const known = this.#listings.get(table);
    this.isStale ||= known !== undefined;
    if (known) return known.text;
    const began = this.#clock.steady();
    const text = (await listForeignTable(table)) ?? "";
    const until = began + REUSE_FACTOR * (this.#clock.steady() - began);
    if (/^\t\ttype(of)? .*addr/m.test(text)) this.#listings.set(table, { text, until });
    return text;
  }
}
