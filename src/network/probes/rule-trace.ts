/**
 * Finds the nftables rule that drops or translates a probe, including the rules of iptables-nft. A temporary table
 * turns tracing on for the packets that carry the trace's token. The table has the flag `owner`, so the kernel removes
 * it when its netlink socket closes.
 */
import { KernelError } from "../../kernel/error.ts";
import { openNft } from "../../kernel/netfilter/nft.ts";
import { type NftTraceEvent, openNftTrace } from "../../kernel/netfilter/nft-trace.ts";
import { familyOf } from "../../kernel/sockets/inet.ts";
import type { NetNs } from "../../kernel/types.ts";
import { INPUT_TABLE_NAME, originalOf } from "../host-rules/input/table.ts";
import { ADMITTED_PRIORITY, PROBE_PRIORITY } from "../plan/probe-priority.ts";
import { WIREGUARD_PORT } from "../plan/wireguard.ts";
import { parseIpPacket, recognizeHeader, SEGMENT_WINDOW, UNTRACED_INDEX } from "./packets.ts";
import { legacyTables } from "./host-facts.ts";
import { translationsIn } from "./translations.ts";
import type { KernelAccount, RuleDrop } from "../trace/protocol.ts";
import { RESPONDER_TABLE_PREFIX } from "./udp-responder.ts";

/** Before and after every usual chain. */
const FIRST = -100_000;
const LAST = 100_000;
/** Where a tag is in a transport header, and in a tunnelled packet of either family. */
const DIRECT = [4, 8];
const TUNNELLED = [54, 58, 74, 78];
const MAX_DROPS = 128;
const MAX_RULE_LENGTH = 200;

export interface RuleTraceOptions {
  readonly token: number;
  readonly family?: "inet" | "bridge";
  /** The addresses that the task may reach once it has resolved their name. */
  readonly admitted?: readonly string[];
  /** The hosts whose encrypted packets are traced too, since a probe cannot be recognized in them. */
  readonly peers?: readonly string[];
  /** Drops the probes after every other chain, so that they reach nothing. */
  readonly isDryRun?: boolean;
}

export interface TracedRules extends Pick<KernelAccount, "drops" | "translations" | "segments"> {
  /** The indexes of the probes that came to the namespace's rules. */
  readonly seen: ReadonlySet<number>;
  /** The indexes of the probes to a published port that the host's input rules stopped. */
  readonly restricted: ReadonlySet<number>;
  /**
   * The probes that passed all rules of a dry run, by index, with their last destination and outgoing device. The
   * device is 0 for a probe to the host itself.
   */
  readonly passed: ReadonlyMap<number, { readonly address: string; readonly oif: number }>;
}

let tables = 0;

const printable = (text: string): string => text.replace(/[^ -~]|`/g, "?");

function scriptOf(name: string, { token, family = "inet", admitted = [], peers = [], isDryRun }: RuleTraceOptions) {
  const tagged = (offset: number) => `@th,${offset * 8},24 ${token}`;
  const traced = (offset: number) => `@th,${offset * 8 + 24},7 != ${UNTRACED_INDEX} meta nftrace set 1`;
  const ip = (address: string) => (familyOf(address) === 4 ? "ip" : "ip6");
  const marking = [
    ...DIRECT.map((offset) => `${tagged(offset)} meta priority set ${PROBE_PRIORITY} ${traced(offset)}`),
    ...TUNNELLED.map((offset) => `meta l4proto udp ${tagged(offset)} ${traced(offset)}`),
    ...admitted.flatMap((address) =>
      DIRECT.map(
        (offset) => `${ip(address)} daddr ${address} ${tagged(offset)} meta priority set ${ADMITTED_PRIORITY}`,
      ),
    ),
    ...peers.flatMap((peer) =>
      ["meta l4proto esp", `udp dport ${WIREGUARD_PORT}`].flatMap((match) =>
        ["saddr", "daddr"].map((end) => `${ip(peer)} ${end} ${peer} ${match} limit rate 10/second meta nftrace set 1`),
      ),
    ),
  ];
  const chain = (hook: string, priority: number, rules: readonly string[]) =>
    `chain ${hook}${priority === LAST ? "-end" : ""} { type filter hook ${hook} priority ${priority};\n${rules.join("\n")}\n}`;
  const tcp = `meta l4proto tcp ${tagged(4)}`;
  // Drop the reset with which the sender's kernel answers the SYN-ACK. It would close the connection in every firewall
  // before the probe's further segments pass.
  const ownReset = `${tcp} tcp flags == rst tcp window 0 drop`;
  const segments = `${tcp} tcp flags & ack == ack tcp window ${SEGMENT_WINDOW} drop`;
  // An empty chain still reports the packet as NAT has left it.
  const ending = {
    prerouting: [],
    output: [],
    input: [isDryRun ? `${tcp} drop` : segments],
    postrouting: isDryRun ? [`${tcp} drop`] : [],
  };
  return `table ${family} ${name} { flags owner
${chain("prerouting", FIRST, marking)}
${chain("output", FIRST, [ownReset, ...marking])}
${(family === "inet" ? Object.entries(ending) : []).map(([hook, rules]) => chain(hook, LAST, rules)).join("\n")}
}`;
}

/**
 * Starts tracing, and returns a function that gives what was traced since its last call. Returns undefined if the
 * kernel cannot trace (before Linux 5.12).
 */
export function traceRules(scope: DisposableStack, ns: NetNs, options: RuleTraceOptions) {
  const name = `${RESPONDER_TABLE_PREFIX}${options.token.toString(16)}-rules${++tables}`;
  const nft = scope.use(openNft(ns));
  const trace = scope.use(openNftTrace(ns));
  try {
    nft.run(scriptOf(name, options));
  } catch (error) {
    if (error instanceof KernelError) return undefined;
    throw error;
  }
  const texts = new Map<string, string>();

  function textOf({ family, table, chain, handle }: NftTraceEvent): string {
    const key = `${family} ${table} ${handle}`;
    const text = texts.get(key) ?? nft.ruleText({ family, name: table }, chain, handle) ?? `handle ${handle}`;
    texts.set(key, text);
    return text;
  }

  function ruleOf(event: NftTraceEvent) {
    const text = event.handle === 0 ? "" : textOf(event);
    const original = event.table === INPUT_TABLE_NAME ? originalOf(text) : undefined;
    const { table, chain, rule } = original ?? {
      table: `${event.family} ${event.table}`,
      chain: event.chain,
      rule: text,
    };
    return { table: printable(table), chain: printable(chain), rule: printable(rule).slice(0, MAX_RULE_LENGTH) };
  }

  return (): TracedRules => {
    const events = trace.read();
    const seen = new Set<number>();
    const restricted = new Set<number>();
    const drops = new Map<string, RuleDrop>();
    const passed = new Map<number, { address: string; oif: number }>();
    const segments: KernelAccount["segments"] = [];
    for (const event of events) {
      const packet = parseIpPacket(event.headers);
      if (!packet) continue;
      const { source, address } = packet;
      const { index = -1, segment = "" } = recognizeHeader(packet, options.token) ?? {};
      if (index >= 0) seen.add(index);
      if (!event.isDrop) continue;
      if (event.table === INPUT_TABLE_NAME) restricted.add(index);
      if (index >= 0 && event.table === name) {
        if (segment === "") passed.set(index, { address, oif: event.oif });
        else segments.push({ index, segment });
      }
      if (event.table.startsWith(RESPONDER_TABLE_PREFIX) || drops.size >= MAX_DROPS) continue;
      const drop = { ...ruleOf(event), index, segment, source, address };
      drops.set(JSON.stringify(drop), drop);
    }
    const translations = translationsIn(events, {
      token: options.token,
      ruleOf,
      isFirst: ({ table, continues }) => table === name && continues,
      untraced: legacyTables(ns).find((table) => table.endsWith(" nat")),
    });
    return { seen, restricted, passed, segments, translations, drops: [...drops.values()] };
  };
}
