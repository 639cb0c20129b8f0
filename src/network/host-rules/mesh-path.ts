/**
 * Chooses the path of each port of the routing mesh. Rules that were written for Docker expect the mesh on
 * docker_gwbridge, so a port uses the ingress veth only if they treat both paths alike. When in doubt it takes Docker's
 * path, which is slower but also preserves the client's address. Pure.
 *
 * Rules in OUTPUT and PREROUTING are not examined.
 */
import { USER_CHAIN } from "../../kernel/netfilter/forward-policy.ts";
import { OPERATOR_TABLE } from "../balancer/user-chain.ts";
import { RULE_MARK } from "../plan/types.ts";
import { type FilterTable, type IptablesRule, parseFilter } from "./iptables-rules.ts";
import { hasPort, type InnerEnd } from "./matches.ts";
import { hasOpaqueEnd, type ListedNftRule, tellsApart } from "./nft-rules.ts";
import { firstDifference, reduce } from "./reduction.ts";
import type { HostRules } from "./types.ts";

export interface MeshEnds {
  /** ingress_sbox on docker_gwbridge. */
  readonly bridge: InnerEnd;
  /** The tasks behind the ingress veth. */
  readonly veth: InnerEnd;
}

export interface PathChoice {
  /** The rule that distinguishes the paths. It is absent if the reason is a table that could not be read. */
  readonly rule?: string;
  /**
   * A rule that was written for the ingress veth. The port stays on the veth, because the rule would stop applying
   * otherwise.
   */
  readonly keptBy?: string | undefined;
}

export type PathChooser = (protocol: string, port: number) => PathChoice | undefined;

export const quotedRule = (rule: IptablesRule | ListedNftRule): string =>
  "table" in rule ? `\`${rule.text}\` in table ${rule.table}` : `\`${rule.text}\``;

const JUMP = `-A FORWARD -j ${USER_CHAIN}`;

/** Parses a filter table as it is once the reconciler has added a missing jump to the user chain. */
export const parseWithJump = (saved: string): FilterTable =>
  parseFilter(saved.includes(`\n${JUMP}\n`) ? saved : saved.replace(/^:FORWARD .*/gm, `$&\n${JUMP}`));

/** The rules of FORWARD that apply under Docker, which accepts its containers' packets right after the user chain. */
export function rulesUnderDocker({ chains }: FilterTable): readonly IptablesRule[] {
  const rules = chains.get("FORWARD") ?? [];
  const jump = rules.findIndex(({ target, matches }) => target === USER_CHAIN && matches.length === 0);
  return rules.slice(0, jump + 1);
}

/**
 * Returns a function that gives the same text for ports that no rule distinguishes, so that they are evaluated once.
 */
export function portClasses({ filters, ipv6Tables = [] }: HostRules): (port: number) => string {
  const matches = filters.flatMap(({ chains }) => [...chains.values()].flat()).flatMap((rule) => rule.matches);
  const inIptables = matches.filter(({ option }) => /ports?$/.test(option)).map(({ value }) => value);
  // Any number in a rule about ports may be a port.
  const inNftables = ipv6Tables
    .flat()
    .flatMap(({ rules }) => rules.filter((rule) => /dport|proto-dst/.test(rule)))
    .flatMap((rule) => rule.replaceAll(" [invalid type]", "").match(/(?<= )\d\w*(-\d\w*)?(?=[ ,])/g) ?? []);
  const lists = [...new Set([...inIptables, ...inNftables.map((range) => range.replace("-", ":"))])];
  return (port) => lists.filter((list) => hasPort(list, port)).join(" ");
}

export function pathChooser(rules: HostRules, ends: MeshEnds): PathChooser {
  const filters = rules.filters.filter(({ family }) => family === "ip");
  const { bridge, veth } = ends;
  const native = rules.native.find(
    ({ table, text }) => table !== OPERATOR_TABLE && (tellsApart(text, bridge, veth) || hasOpaqueEnd(text)),
  );
  const forVeth = operatorRule(rules, ends) ?? ruleOnlyFor(rules, veth.device, bridge.device);
  const forBridge = forVeth && ruleOnlyFor(rules, bridge.device, veth.device);
  const inDoubt = !forVeth && rules.unreadable?.some(({ filtersMesh }) => filtersMesh) ? {} : undefined;
  const classOf = portClasses(rules);
  const known = new Map<string, PathChoice | undefined>();
  return (protocol, port) => {
    const key = `${protocol} ${classOf(port)}`;
    if (!known.has(key)) {
      const first = filters.flatMap((table) => differenceIn(table, ends, protocol, port) ?? [])[0] ?? native;
      const rule = forVeth && first?.text.includes(veth.device) ? forBridge : first;
      known.set(key, rule ? { rule: quotedRule(rule), keptBy: forVeth && quotedRule(forVeth) } : inDoubt);
    }
    return known.get(key);
  };
}

function differenceIn(table: FilterTable, ends: MeshEnds, protocol: string, port: number): IptablesRule | undefined {
  for (const stage of ["first", "reply", "later"] as const) {
    const on = (end: InnerEnd) =>
      reduce(table, rulesUnderDocker(table), { ...end, protocol, port, publishedPort: port, stage });
    const rule = firstDifference(on(ends.bridge), on(ends.veth));
    if (rule) return rule;
  }
  return undefined;
}

/** Finds a rule that names `device` and has no counterpart for `otherDevice`. */
function ruleOnlyFor({ filters, native }: HostRules, device: string, otherDevice: string) {
  const all = [...filters.flatMap(({ chains }) => [...chains.values()].flat()), ...native];
  const texts = new Set(all.map(({ text }) => text));
  return all
    .filter(
      ({ text }) => text.includes(device) && !text.includes(otherDevice) && !text.includes(`--comment ${RULE_MARK} `),
    )
    .find(({ text }) => !texts.has(text.replaceAll(device, otherDevice)));
}

/**
 * Finds a rule in `skein-user` that distinguishes the paths. Source addresses are ignored, because they name clients
 * there.
 */
const operatorRule = ({ native }: HostRules, { bridge, veth }: MeshEnds) =>
  native.find(
    ({ table, text }) =>
      table === OPERATOR_TABLE && tellsApart(text.replace(/saddr (!= )?(\{.*?\}|\S+)/g, ""), bridge, veth),
  );
