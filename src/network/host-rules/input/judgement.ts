/**
 * Decides which of the host's input rules apply to a published port. Pure.
 *
 * A port is judged if a rule accepts, drops or rejects it by name. All input chains then apply, in order, except for
 * the default denial of a table in which no rule accepts the port by name: banning one client must not close a site.
 * The default denial is the policy, and every drop or rejection that picks neither the port nor certain clients.
 */
import { type PortPacket, residueOf, withUnknownMarks } from "./conditions.ts";
import type { InputPort, InputRule, InputTable } from "./types.ts";

export interface JudgingRule {
  readonly rule: InputRule;
  /** The conditions that depend on the client. */
  readonly match: string;
  /** The rules of the chain to which it jumps. */
  readonly inner?: readonly JudgingRule[];
}

export interface JudgingChain {
  readonly table: InputTable;
  readonly chain: string;
  /** The rules of a chain on the input hook, followed by its policy if that applies. */
  readonly rules: readonly JudgingRule[];
  /** The first rule that can stop a new connection. Its `text` is "" if it is the policy. */
  readonly denial: InputRule;
}

export interface RuleInTable {
  readonly table: string;
  readonly rule: InputRule;
}

export interface Judgement {
  /** Empty if every client may connect. */
  readonly chains: readonly JudgingChain[];
  /** The partial rules that could restrict the port further. */
  readonly undecided: readonly RuleInTable[];
  /** The jumps for the port that would close it to all but certain clients, if a jump named a port. */
  readonly ignoredJumps: readonly RuleInTable[];
}

const denies = ({ verdict }: InputRule) => verdict === "drop" || verdict === "reject";
const jumps = ({ verdict }: InputRule) => verdict === "jump" || verdict === "goto";

const decides = (rule: InputRule) => denies(rule) || rule.verdict === "accept";

/** What the jumps on the way to a rule have picked. */
interface RulePath {
  /** The first jump for the port alone. */
  readonly jump: InputRule | undefined;
  readonly picksClients: boolean;
}

interface ReachedRule extends RulePath {
  readonly rule: InputRule;
  readonly namesPort: boolean;
}

/** The rules, other than jumps, that can match the packet. */
function reachedRules(table: InputTable, packet: PortPacket): ReachedRule[] {
  const found: ReachedRule[] = [];
  const seen = new Set<string>();
  function visit(chain: string, path: RulePath): void {
    const key = `${chain} ${path.picksClients} ${path.jump?.text}`;
    // libvirt's rules open its DNS server to its guests, and are not the operator's.
    if (seen.has(key) || /libvirt/i.test(chain)) return;
    seen.add(key);
    for (const rule of table.chains.get(chain) ?? []) {
      const residue = residueOf(rule, table, packet);
      if (!residue) continue;
      const { namesPort } = residue;
      const picksClients = path.picksClients || residue.picksClients;
      if (jumps(rule)) visit(rule.argument, { jump: path.jump ?? (namesPort ? rule : undefined), picksClients });
      else found.push({ rule, namesPort, jump: path.jump, picksClients });
    }
  }
  for (const { chain } of table.hooks) visit(chain, { jump: undefined, picksClients: false });
  return found;
}

interface Reading {
  readonly packet: PortPacket;
  readonly deniesByDefault: boolean;
  /** Whether partial rules count against the client. Otherwise they count in its favour. */
  readonly isStrict: boolean;
  readonly onPartial?: (rule: InputRule) => void;
}

/** Whether every packet gets its verdict in these rules. */
const decidesAll = (rules: readonly JudgingRule[]): boolean =>
  rules.every(({ rule, inner = [] }) => rule.verdict !== "return" && (rule.verdict !== "goto" || decidesAll(inner))) &&
  rules.slice(-1).some(({ match, inner }) => match === "" && (!inner || decidesAll(inner)));

function rulesOfHook(table: InputTable, hook: InputTable["hooks"][number], reading: Reading): JudgingRule[] {
  const { packet, deniesByDefault, isStrict, onPartial } = reading;
  const known = new Map<string, JudgingRule[]>();

  /** `isPicked`: a jump on the way here picked the port or the client. `isSpared`: one was partial. */
  function rulesOf(chain: string, isPicked: boolean, isSpared: boolean): JudgingRule[] {
    const key = `${chain} ${isPicked} ${isSpared}`;
    const rules = known.get(key) ?? [];
    if (known.has(key)) return rules;
    known.set(key, rules);
    for (const rule of table.chains.get(chain) ?? []) {
      const residue = residueOf(rule, table, packet);
      if (!residue || rule.verdict === "mark") continue;
      const { match } = residue;
      // The undecided condition of a partial rule may pick clients, as one on their country does.
      const picks = isPicked || residue.namesPort || residue.picksClients || rule.isPartial;
      const spares = isSpared || (rule.isPartial && !isStrict);
      if (rule.isPartial) onPartial?.(rule);
      if (denies(rule) ? spares || !picks : rule.isPartial && isStrict && !jumps(rule)) continue;
      const inner = jumps(rule) ? rulesOf(rule.argument, picks, spares) : undefined;
      if (inner?.length === 0 && rule.verdict === "jump") continue;
      rules.push({ rule, match, ...(inner && { inner }) });
      if (match === "" && (rule.verdict !== "jump" || decidesAll(inner ?? []))) break;
    }
    while (rules.at(-1)?.rule.verdict === "return") rules.pop();
    return rules;
  }

  const inner = rulesOf(hook.chain, deniesByDefault, false);
  if (!hook.dropsByPolicy || !deniesByDefault || decidesAll(inner)) return inner;
  const base = { match: "", argument: "", isPartial: false, chain: hook.chain, text: "" };
  return [
    { rule: { ...base, verdict: "jump" }, match: "", inner },
    { rule: { ...base, verdict: "drop" }, match: "" },
  ];
}

function denialsIn(rules: readonly JudgingRule[], seen = new Set<readonly JudgingRule[]>()): InputRule[] {
  if (seen.has(rules)) return [];
  seen.add(rules);
  return rules.flatMap(({ rule, inner }) => (inner ? denialsIn(inner, seen) : denies(rule) ? rule : []));
}

function hasDefaultDenial(table: InputTable, packet: PortPacket): boolean {
  const denials = (deniesByDefault: boolean) =>
    table.hooks.flatMap((hook) => denialsIn(rulesOfHook(table, hook, { packet, deniesByDefault, isStrict: false })));
  return new Set(denials(true)).size > new Set(denials(false)).size;
}

function judge(all: readonly InputTable[], port: InputPort): Judgement {
  const first = { ...port, isFirst: true };
  const reached = all
    .filter(({ families }) => families.includes(port.family))
    .map((table) => ({ table, rules: reachedRules(table, first) }));
  const isMarked = reached.some(({ rules }) => rules.some(({ rule }) => rule.verdict === "mark"));
  const tables = reached.map(({ table, rules }) => ({
    table: isMarked ? withUnknownMarks(table) : table,
    rules,
    verdicts: new Set(rules.flatMap(({ rule, namesPort }) => (namesPort && decides(rule) ? rule.verdict : []))),
  }));
  const chains: JudgingChain[] = [];
  const undecided: RuleInTable[] = [];
  const isNamed = tables.some(({ verdicts }) => verdicts.size > 0);
  const ignoredJumps = tables.flatMap(({ table, rules, verdicts }) => {
    const jumpTo = (test: (found: ReachedRule) => boolean) => rules.find((found) => found.jump && test(found))?.jump;
    const closing = !isNamed && jumpTo(({ rule, picksClients }) => denies(rule) && !picksClients);
    const allowing = jumpTo(({ rule, picksClients }) => rule.verdict === "accept" && picksClients);
    const rule = closing || (allowing && !verdicts.has("accept") && hasDefaultDenial(table, first) && allowing);
    return rule ? { table: table.name, rule } : [];
  });
  for (const { table, verdicts } of isNamed ? tables : []) {
    const reading = { packet: first, deniesByDefault: verdicts.has("accept"), isStrict: false };
    for (const hook of table.hooks) {
      const rulesWith = (more: Partial<Reading>) => rulesOfHook(table, hook, { ...reading, ...more });
      const partial = new Set<InputRule>();
      if (denialsIn(rulesWith({ isStrict: true, onPartial: (rule) => partial.add(rule) })).length === 0) continue;
      for (const rule of partial) undecided.push({ table: table.name, rule });
      const [denial] = denialsIn(rulesWith({}));
      if (!denial) continue;
      chains.push({ table, chain: hook.chain, denial, rules: rulesWith({ packet: { ...port, isFirst: false } }) });
    }
  }
  return { chains, undecided, ignoredJumps };
}

/** Returns a function that judges ports. Those that no rule distinguishes get the same object. */
export function portJudge(tables: readonly InputTable[]): (port: InputPort) => Judgement {
  const aboutPorts = tables.flatMap((table) =>
    [...table.chains.values()].flat().flatMap((rule) => (/dport|proto-dst/.test(rule.match) ? { table, rule } : [])),
  );
  const byClass = new Map<string, Judgement>();
  const byPort = new Map<string, Judgement>();
  return (port) => {
    const kind = `${port.family} ${port.protocol}`;
    const known = byPort.get(`${kind} ${port.port}`);
    if (known) return known;
    const packet = { ...port, isFirst: false };
    const key = JSON.stringify([kind, aboutPorts.map(({ table, rule }) => residueOf(rule, table, packet) ?? 0)]);
    const judgement = byClass.get(key) ?? judge(tables, port);
    byClass.set(key, judgement);
    byPort.set(`${kind} ${port.port}`, judgement);
    return judgement;
  };
}
