/** Reads and changes the host's FORWARD chains (`forward-policy.ts`), in iptables-nft and in iptables-legacy. */
import { KernelError } from "../error.ts";
import type { Nft } from "../types.ts";
import { effectOfText, finalDenialIndex } from "./forward-denial.ts";
import {
  deleteForwardRule,
  type DenialScope,
  forwardAcceptRule,
  type ForwardChain,
  forwardPolicies,
  type ForwardPolicy,
  type ForwardRule,
  jumpPosition,
  policyScript,
  USER_CHAIN,
  type UserJump,
  userJumpScript,
} from "./forward-policy.ts";
import {
  isLegacyDefault,
  type PolicyFamily,
  policyFamilies,
  changeLegacyFilter,
  saveLegacyFilter,
} from "./iptables.ts";

const JUMP = `-j ${USER_CHAIN}`;
const MAX_ATTEMPTS = 3;

const hasUserChain = (saved: string): boolean => saved.includes(`\n:${USER_CHAIN} `);
const rulesOf = (saved: string, chain: string): string[] =>
  saved.match(new RegExp(`(?<=^-A ${RegExp.escape(chain)} ).*`, "gm")) ?? [];
const forwardRulesOf = (saved: string): string[] => rulesOf(saved, "FORWARD");

function legacyDenial(saved: string, scope: DenialScope): number | undefined {
  if (scope === "none") return undefined;
  const rules = forwardRulesOf(saved);
  const effectsOf = (chain: string) => (chain === USER_CHAIN ? [] : rulesOf(saved, chain).map(effectOfText));
  return finalDenialIndex(rules.map(effectOfText), effectsOf, scope === "any" ? 0 : rules.indexOf(JUMP) + 1);
}

/** The legacy filter table, if Docker would use it or the operator has put the user chain there. */
export function usedLegacyFilter(family: PolicyFamily): string | undefined {
  const saved = saveLegacyFilter(family);
  return saved !== undefined && (hasUserChain(saved) || isLegacyDefault()) ? saved : undefined;
}

function legacyPolicy(family: PolicyFamily, mark: string, scope: DenialScope): ForwardPolicy[] {
  const saved = usedLegacyFilter(family);
  if (saved === undefined) return [];
  const rules = forwardRulesOf(saved);
  const denial = legacyDenial(saved, scope);
  const acceptRules = rules.flatMap((rule, handle): ForwardPolicy["acceptRules"] => {
    const [, flag, device = "", comment] = /^-([io]) (\S+) -m comment --comment (\S+) -j ACCEPT$/.exec(rule) ?? [];
    const direction = flag === "i" ? "iifname" : "oifname";
    const reach = denial !== undefined && handle > denial && ({ isUnreachable: true } as const);
    return comment === mark ? [{ family, isLegacy: true, direction, device, handle, ...reach }] : [];
  });
  const jump = jumpPosition(rules.indexOf(JUMP), acceptRules[0]?.handle ?? -1);
  return [{ family, isLegacy: true, drops: /^:FORWARD DROP/m.test(saved), denial, acceptRules, jump }];
}

export const hostForwardPolicies = (nft: Nft, mark: string, scope: DenialScope = "none"): ForwardPolicy[] => [
  ...forwardPolicies(nft, mark, scope),
  ...policyFamilies.flatMap((family) => legacyPolicy(family, mark, scope)),
];

const legacyRule = ({ direction, device }: ForwardRule, mark: string): string =>
  `${direction === "iifname" ? "-i" : "-o"} "${device}" -m comment --comment ${mark} -j ACCEPT`;

export function addAcceptRule(nft: Nft, rule: ForwardRule, mark: string): void {
  if (!rule.isLegacy) {
    nft.run(forwardAcceptRule(rule, mark));
    return;
  }
  // Earlier changes have moved the denial.
  const denial = legacyDenial(saveLegacyFilter(rule.family) ?? "", rule.before === undefined ? "none" : "afterJump");
  const place = denial === undefined ? "-A FORWARD" : `-I FORWARD ${denial + 1}`;
  changeLegacyFilter(rule.family, [`${place} ${legacyRule(rule, mark)}`]);
}

export function deleteAcceptRule(nft: Nft, rule: ForwardPolicy["acceptRules"][number], mark: string): void {
  if (rule.isLegacy) changeLegacyFilter(rule.family, [`-D FORWARD ${legacyRule(rule, mark)}`]);
  else nft.run(deleteForwardRule(rule));
}

export function setForwardPolicy(nft: Nft, { family, isLegacy }: ForwardChain, policy: "drop" | "accept"): void {
  if (isLegacy) changeLegacyFilter(family, [`-P FORWARD ${policy.toUpperCase()}`]);
  else nft.run(policyScript(family, policy));
}

export function userChainExists(nft: Nft, { family, isLegacy }: ForwardChain): boolean {
  if (isLegacy) return hasUserChain(saveLegacyFilter(family) ?? "");
  const listed = (nft.list(`chains ${family}`) ?? []) as { chain?: { table: string; name: string } }[];
  return listed.some(({ chain }) => chain?.table === "filter" && chain.name === USER_CHAIN);
}

/**
 * Makes the jump to the user chain the first rule of FORWARD. A failure is retried,
 * because a firewall may be loading its rules at the same moment.
 */
export function jumpToUserChain(nft: Nft, jump: UserJump): void {
  for (let attempt = 1; ; attempt++) {
    try {
      if (jump.isLegacy) jumpInLegacy(jump);
      else nft.run(userJumpScript(nft, jump));
      return;
    } catch (error) {
      // The kernel lacks the family, or another program owns the table. The operator cannot add rules there with
      // iptables either, so the jump is not needed.
      if (error instanceof KernelError && (error.code === "EOPNOTSUPP" || error.code === "EPERM")) return;
      if (!jump.createsChain && !userChainExists(nft, jump)) return;
      if (attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

function jumpInLegacy({ family, createsChain }: UserJump): void {
  const saved = saveLegacyFilter(family) ?? "";
  const old = forwardRulesOf(saved).filter((rule) => rule === JUMP);
  changeLegacyFilter(family, [
    ...(hasUserChain(saved) || !createsChain ? [] : [`-N ${USER_CHAIN}`]),
    ...old.map((rule) => `-D FORWARD ${rule}`),
    `-I FORWARD ${JUMP}`,
  ]);
}
