/**
 * Plans the table that applies the host's input rules (`table.ts`). The rules were written with other programs, and a
 * table that fails to load would block every change to the host's networks. It is therefore tried in a scratch
 * namespace first, and a rule that fails there is treated as partial.
 */
import { messageOf } from "../../../base/errors.ts";
import { shown } from "../../../base/text.ts";
import { KernelError } from "../../../kernel/error.ts";
import { openNft } from "../../../kernel/netfilter/nft.ts";
import { scratchNetNs } from "../../../kernel/netns.ts";
import {
  baseChain,
  between,
  FILTER,
  type PlannedTable,
  replaceScript,
  type TablePart,
  tableOf,
} from "../../plan/nft-table.ts";
import type { FirewallDifference } from "../../types.ts";
import { portJudge } from "./judgement.ts";
import { copyOf, type ExemptClients, INPUT_TABLE_NAME, inputTable, type JudgedPort } from "./table.ts";
import type { InputRule, InputTable } from "./types.ts";

/** A sample shows whether a set's elements load. All of a blocklist would take seconds. */
const TRIED_ELEMENTS = 100;

/** Returns why a table does not load, or undefined if it does. */
function loadFailure(parts: readonly TablePart[]): string | undefined {
  const sampled = parts.map((part) =>
    part.kind === "set" ? { ...part, text: part.members.slice(0, TRIED_ELEMENTS).join(between.elements) } : part,
  );
  try {
    using ns = scratchNetNs();
    using nft = openNft(ns);
    nft.run(replaceScript(tableOf("inet", INPUT_TABLE_NAME, sampled)));
    return undefined;
  } catch (error) {
    if (error instanceof KernelError) return messageOf(error).split("\n")[0];
    throw error;
  }
}

/** Replaces the rules that do not load with partial ones, which keep their ports. */
function loadable(table: InputTable): InputTable {
  const fails = (rules: readonly InputRule[]) => {
    const sets = new Map<string, TablePart>();
    const lines = rules.map((rule) => {
      const isJump = rule.verdict === "jump" || rule.verdict === "goto";
      const tried: InputRule = isJump || rule.verdict === "mark" ? { ...rule, verdict: "return" } : rule;
      return copyOf(table, { rule: tried, match: rule.match }, sets);
    });
    return loadFailure([...sets.values(), baseChain("rules", "filter", "prerouting", FILTER, lines)]) !== undefined;
  };
  // Bisect, because a chain may have thousands of bans.
  const repaired = (rules: readonly InputRule[]): readonly InputRule[] => {
    const [rule] = rules;
    if (!rule || !fails(rules)) return rules;
    const half = rules.length >> 1;
    if (half > 0) return [...repaired(rules.slice(0, half)), ...repaired(rules.slice(half))];
    const match = rule.match.match(/\b(meta l4proto|(tcp|udp|sctp|th) dport) (\{[\w ,-]*\}|[\w-]+)/g)?.join(" ") ?? "";
    return [{ ...rule, match, isPartial: true }];
  };
  return { ...table, chains: new Map([...table.chains].map(([name, rules]) => [name, repaired(rules)])) };
}

export class InputFilter {
  readonly #tables: readonly InputTable[];
  #judge: ReturnType<typeof portJudge>;
  #isRepaired = false;
  /** The copied chains that have loaded. */
  readonly #tried = new Set<string>();
  #last: { readonly key: string; readonly table: PlannedTable | undefined } | undefined;
  #ports: readonly JudgedPort[] = [];
  /** A port stays here after its removal, because this table is loaded before the one that still forwards it. */
  readonly #restricted = new Map<string, JudgedPort>();
  #failure: string | undefined;

  constructor(tables: readonly InputTable[]) {
    this.#tables = tables;
    this.#judge = portJudge(tables);
  }

  table(ports: readonly JudgedPort[], exemptClients: () => ExemptClients): PlannedTable | undefined {
    this.#ports = ports;
    for (const port of ports) if (this.#judge(port).chains.length > 0) this.#restricted.set(JSON.stringify(port), port);
    const restricted = [...this.#restricted.values()];
    const exempt = restricted.length > 0 ? exemptClients() : { bridges: [], addresses: [] };
    const key = JSON.stringify([restricted, exempt]);
    if (key !== this.#last?.key) this.#last = { key, table: this.#plan(restricted, exempt) };
    return this.#last.table;
  }

  #plan(ports: readonly JudgedPort[], exempt: ExemptClients): PlannedTable | undefined {
    const table = inputTable(ports, this.#judge, exempt);
    const copies = table?.parts.filter(({ kind, head }) => kind === "chain" && head.length === 0) ?? [];
    const isNew = table && copies.some(({ name }) => !this.#tried.has(name));
    this.#failure = isNew ? loadFailure(table.parts) : undefined;
    if (this.#failure === undefined) {
      for (const { name } of copies) this.#tried.add(name);
      return table;
    }
    if (this.#isRepaired) return undefined;
    this.#isRepaired = true;
    this.#judge = portJudge(this.#tables.map(loadable));
    return this.#plan(ports, exempt);
  }

  /** Whether the ports of the last plan depend on a set whose changes the kernel does not announce. */
  get needsPolling(): boolean {
    const volatile = this.#tables.flatMap(({ sets }) => [...sets.values()].filter(({ isVolatile }) => isVolatile));
    if (volatile.length === 0 || this.#ports.length === 0) return false;
    // A set of ports can come to name one.
    return this.#last?.table !== undefined || volatile.some(({ head }) => /inet_service|dport/.test(head.join()));
  }

  /** Reports what the last plan could not apply. */
  problems(): FirewallDifference[] {
    if (this.#failure !== undefined) {
      const what = `failed to apply the firewall's input rules; published ports are open to every client: ${this.#failure}`;
      return [{ code: "check-failed", what }];
    }
    return [
      ...this.#portsByRule("undecided").map(
        ({ rule, ports }): FirewallDifference => ({
          code: "firewall-undecided",
          what: `the rule ${rule} cannot be evaluated for published port ${ports}, so clients that it would keep out may connect`,
        }),
      ),
      ...this.#portsByRule("ignoredJumps").map(
        ({ rule, ports }): FirewallDifference => ({
          code: "firewall-jump",
          what: `the rule ${rule} is a jump, which names no port, so published port ${ports} stays open to clients that it would keep out`,
        }),
      ),
    ];
  }

  #portsByRule(list: "undecided" | "ignoredJumps"): { rule: string; ports: string }[] {
    const uses = this.#ports.flatMap((port) => this.#judge(port)[list].map((found) => ({ ...found, port })));
    const byRule = Map.groupBy(uses, ({ table, rule }) => `\`${rule.text}\` in chain ${rule.chain} of table ${table}`);
    return [...byRule].map(([rule, same]) => ({
      rule,
      ports: shown([...new Set(same.map(({ port }) => `${port.port}/${port.protocol}`))]),
    }));
  }
}
