/** Reads the rules that other programs have put in the host's firewall. */
import { messageOf } from "../../base/errors.ts";
import type { Clock } from "../../base/time/clock.ts";
import { usedLegacyFilter } from "../../kernel/netfilter/forward-chains.ts";
import { listForeignTable, saveIpset } from "../../kernel/netfilter/host-programs.ts";
import { policyFamilies, saveLegacyFilter, saveNftFilter } from "../../kernel/netfilter/iptables.ts";
import type { Nft, Rtnl, TableName } from "../../kernel/types.ts";
import { OPERATOR_TABLE } from "../balancer/user-chain.ts";
import { TABLE_PREFIX, tableId } from "../plan/nft-table.ts";
import { RULE_MARK } from "../plan/types.ts";
import { inputIpsets, inputOfIptables } from "./input/from-iptables.ts";
import { inputOfNft } from "./input/from-nft.ts";
import type { InputTable } from "./input/types.ts";
import type { FilterTable } from "./iptables-rules.ts";
import { parseWithJump } from "./mesh-path.ts";
import { containerBridge } from "./matches.ts";
import { forwardRulesIn, parseChains } from "./nft-rules.ts";
import type { HostRules } from "./types.ts";

/**
 * firewalld's forward rules need not be read. All of Skein's interfaces are in one zone
 * (`../maintenance/firewalld.ts`), so it treats them alike.
 */
const FIREWALLD = "inet firewalld";
/**
 * Listing a table with a large blocklist is slow, because nft reads every element. Such a listing is therefore reused
 * for this multiple of the time that it took.
 */
const REUSE_FACTOR = 30;
/** The factor after another program has changed the firewall, which may have been a ban. */
const REUSE_FACTOR_AFTER_CHANGE = 8;
/** The length from which a listing with elements counts as large. */
const LARGE_LISTING = 100_000;
/** A new ban in a large set waits at most this long for the next listing, however slow a busy host makes that. */
const MAX_ELEMENTS_AGE_MS = 30_000;
/**
 * The delay before listing a table again that crashed nft. It will crash again, and each crash is logged and may dump
 * core.
 */
const CRASH_RETRY_MS = 600_000;

interface ChainItem {
  readonly chain: {
    family: TableName["family"];
    table: string;
    name: string;
    type?: string;
    hook?: string;
    policy?: string;
  };
}

interface ReusedListing {
  readonly text: Promise<string | undefined>;
  until: number;
  /** The earlier end of its reuse after `noteChange`. */
  readonly untilChanged: number;
  /** The table's chains and rules. A listing is reused only while they stay, so that only its sets can be outdated. */
  readonly outline: string;
}

export function foreignChains(nft: Nft) {
  const chains = ((nft.list("chains") ?? []) as Partial<ChainItem>[]).flatMap(({ chain }) => chain ?? []);
  return (
    chains
      .map((chain) => ({ ...chain, id: `${chain.family} ${chain.table}` }))
      // Skip tables with unusual characters in their names, which nft has no way to quote.
      .filter(({ id, table }) => /^(ip6?|inet) [\w./-]+$/.test(id) && !table.startsWith(TABLE_PREFIX))
  );
}

export const filtersInput = (nft: Nft, { hook, type, policy, family, table, name }: ChainItem["chain"]): boolean =>
  hook === "input" && type === "filter" && (policy === "drop" || nft.rules({ family, name: table }, name).length > 0);

/**
 * Whether a table has rules other than Skein's accept rules and its jumps to the operator's chains. On most hosts it
 * has none, which saves running a program to list it.
 */
function hasForeignRules(nft: Nft, table: TableName): boolean {
  // Spares listing thousands of bans.
  if (table.name === "filter" && table.family !== "inet" && nft.rules(table, "INPUT").length > 0) return true;
  const chains = nft.rules(table).flatMap(({ chain, comment }) => (comment === RULE_MARK ? [] : chain));
  const ours =
    `${table.family} ${table.name}` === OPERATOR_TABLE
      ? "forward,input"
      : table.name === "filter" && table.family !== "inet"
        ? "FORWARD"
        : "";
  return chains.length > 0 && chains.sort().join() !== ours;
}

/**
 * The devices on which other machines reach this host over IPv6: those with a public address, or else a private one.
 */
export function ipv6Uplinks(rtnl: Rtnl): string[] {
  const addrs = rtnl.addrs();
  const devicesWith = (prefix: RegExp) =>
    [...new Set(addrs.filter(({ address }) => prefix.test(address)).map(({ link }) => link))]
      .flatMap((link) => rtnl.link(link)?.name ?? [])
      .filter((name) => !containerBridge.test(name));
  const withPublic = devicesWith(/^[23]...:/);
  return withPublic.length > 0 ? withPublic : devicesWith(/^f[cd]..:/);
}

/** These return for how long a listing may be reused at most. */
const reuseWithElements = (listing: string): number => (listing.length > LARGE_LISTING ? MAX_ELEMENTS_AGE_MS : 0);
const reuseOfTerse = (listing: string): number => (/^\t\ttype(of)? .*addr/m.test(listing) ? Infinity : 0);

export class HostRulesReader {
  readonly #nft: Nft;
  readonly #clock: Clock;
  readonly #listings = new Map<string, ReusedListing>();
  /** The input rules of the last result, by table, with the text from which they were parsed. */
  #input = new Map<string, { readonly source: string; readonly table: InputTable }>();
  /** The iptables tables of the last result, by their text. */
  #parsedFilters = new Map<string, FilterTable>();
  /** Whether the last result includes an earlier listing or a failure. */
  isStale = false;

  constructor(nft: Nft, clock: Clock) {
    this.#nft = nft;
    this.#clock = clock;
  }

  /** Call when another program has changed the firewall. */
  noteChange(): void {
    for (const listing of this.#listings.values()) listing.until = Math.min(listing.until, listing.untilChanged);
  }

  async read(): Promise<HostRules> {
    this.isStale = false;
    const chains = foreignChains(this.#nft);
    for (const [name, { until, outline }] of this.#listings) {
      if (until <= this.#clock.steady() || outline !== this.#outlineOf(name)) this.#listings.delete(name);
    }
    const forwarding = chains.filter(({ hook, id }) => hook === "forward" && id !== FIREWALLD);
    const withRules = forwarding.filter(
      ({ family, table }) => family !== "ip6" && hasForeignRules(this.#nft, { family, name: table }),
    );
    const forwardTables = new Set(withRules.map(({ id }) => id));
    const filtering = chains.filter((chain) => filtersInput(this.#nft, chain));
    const inputTables = new Set(filtering.map(({ id }) => id));
    const input = new Map<string, { readonly source: string; readonly table: InputTable }>();
    const addInput = (name: string, source: string, parse: () => InputTable) => {
      const known = this.#input.get(name);
      input.set(name, known?.source === source ? known : { source, table: parse() });
    };
    const parsedFilters = new Map<string, FilterTable>();
    const parsed = (saved: string) => {
      // Comments have the time, and the lines of chains have counters.
      const rules = saved.replace(/^#.*|\[\d+:\d+\]$/gm, "");
      const filter = parsedFilters.get(rules) ?? this.#parsedFilters.get(rules) ?? parseWithJump(rules);
      parsedFilters.set(rules, filter);
      return { filter, rules };
    };
    const failures = new Map<string, string>();
    const attempt = (table: string, listing: Promise<string | undefined>) =>
      listing.catch((error) => void failures.set(table, messageOf(error)));

    const filters: HostRules["filters"][number][] = [];
    for (const family of policyFamilies) {
      const table = `${family} filter`;
      const dropsInput = chains.some(({ id, hook, policy }) => id === table && hook === "input" && policy === "drop");
      const isUsed = dropsInput || hasForeignRules(this.#nft, { family, name: "filter" });
      const saved = isUsed ? await attempt(table, saveNftFilter(family)) : undefined;
      for (const text of [saved, usedLegacyFilter(family)]) if (text) filters.push({ family, ...parsed(text).filter });
      // iptables does not show a table to which nft has added rules or base chains.
      const hasOtherHook = chains.some(({ id, name, hook }) => id === table && hook && name !== hook.toUpperCase());
      const isComplete = saved?.includes("*filter") && !hasOtherHook;
      if (isComplete) {
        forwardTables.delete(table);
        inputTables.delete(table);
      }
      const variants = { [table]: isComplete && saved, [`${family}tables-legacy filter`]: saveLegacyFilter(family) };
      for (const [name, text] of Object.entries(variants)) {
        if (!text) continue;
        const { filter, rules } = parsed(text);
        const ipsets = await this.#ipsets(rules.includes("--match-set") ? inputIpsets(filter) : []);
        const source = [rules, ...ipsets.values()].join();
        addInput(name, source, () => inputOfIptables(name, family === "ip" ? 4 : 6, filter, ipsets));
      }
    }
    const hasIpv4Rules = filters.some(({ family }) => family === "ip");
    if (!hasIpv4Rules) inputTables.delete(OPERATOR_TABLE);

    const listings = new Map<string, string>();
    for (const table of new Set([...forwardTables, ...inputTables])) {
      const listing = await attempt(table, this.#listTable(table, inputTables.has(table)));
      if (!listing) continue;
      // The operator's chain sees forwarded packets itself.
      if (inputTables.has(table) && table !== OPERATOR_TABLE)
        addInput(table, listing, () => inputOfNft(table, listing));
      listings.set(table, listing);
      failures.delete(table);
    }
    // Do not report a table whose listing failed because it was deleted meanwhile.
    const existing = new Set(failures.size > 0 ? this.#nft.tables().map(tableId) : []);
    const unreadable = [...failures]
      .filter(([table]) => existing.has(table) && (forwardTables.has(table) || inputTables.has(table)))
      .map(([table, reason]) => ({ table, reason, filtersMesh: forwardTables.has(table) }));
    this.isStale ||= unreadable.length > 0;
    // A failed listing must not open the ports that its table restricts.
    for (const { table } of unreadable) {
      const known = this.#input.get(table);
      if (known) input.set(table, known);
    }
    this.#input = input;
    this.#parsedFilters = parsedFilters;
    const ipv6Tables = hasIpv4Rules ? [...inputTables].filter((table) => !table.startsWith("ip ")) : [];
    return {
      filters,
      native: [...forwardTables].flatMap((table) => forwardRulesIn(listings.get(table) ?? "")),
      ipv6Tables: ipv6Tables.map((table) => parseChains(listings.get(table) ?? "")),
      input: [...input.values()].map(({ table }) => table),
      unreadable,
    };
  }

  /** A set that cannot be listed is left out, which makes its rules partial. */
  async #ipsets(names: readonly string[]): Promise<Map<string, string>> {
    const ipsets = new Map<string, string>();
    for (const name of new Set(names)) {
      const saved = await this.#list(`ipset ${name}`, () => saveIpset(name), reuseWithElements).catch(() => {
        this.isStale = true;
      });
      if (saved) ipsets.set(name, saved.replace(/ (timeout|packets|bytes) \d+/g, ""));
    }
    return ipsets;
  }

  #listTable(table: string, isInput: boolean): Promise<string | undefined> {
    if (!isInput) return this.#list(table, () => listForeignTable(table), reuseOfTerse);
    // firewalld needs only the library, so its host may lack the program.
    const list = async () => (await listForeignTable(table, true)) ?? (await this.#nft.textAsync(`table ${table}`));
    return this.#list(table, list, reuseWithElements);
  }

  #outlineOf(name: string): string {
    const chains = foreignChains(this.#nft).filter(({ id }) => id === name);
    const [first] = chains;
    return JSON.stringify([chains, first && this.#nft.rules({ family: first.family, name: first.table })]);
  }

  async #list(
    name: string,
    list: () => Promise<string | undefined>,
    maxReuseMs: (listing: string) => number,
  ): Promise<string | undefined> {
    const known = this.#listings.get(name);
    this.isStale ||= known !== undefined;
    if (known) return known.text;
    const began = this.#clock.steady();
    const outline = this.#outlineOf(name);
    const text = list();
    const listing = await text.catch((error) => {
      if (/SIG(SEGV|ABRT)/.test(messageOf(error)))
        this.#listings.set(name, { text, outline, until: began + CRASH_RETRY_MS, untilChanged: Infinity });
      throw error;
    });
    const tookMs = this.#clock.steady() - began;
    const reuseMs = Math.min(REUSE_FACTOR * tookMs, maxReuseMs(listing ?? ""));
    // A listing without elements cannot miss a ban.
    const untilChanged = maxReuseMs === reuseWithElements ? began + REUSE_FACTOR_AFTER_CHANGE * tookMs : Infinity;
    if (reuseMs > 0) this.#listings.set(name, { text, outline, until: began + reuseMs, untilChanged });
    return listing;
  }
}
