/**
 * Reads and plans Skein's accept rules in iptables' FORWARD chain (`ip filter`, `ip6 filter`), whose policy ufw and
 * Docker set to DROP. A drop in any table is final, so each device that Skein filters in its own table gets two accept
 * rules at the end of this chain, or ahead of its final denial (`forward-denial.ts`). The operator's rules still apply,
 * but the policy does not. The chain's first rule jumps to `DOCKER-USER`.
 *
 * The rules have a form that `iptables` can list (`-i DEVICE -j ACCEPT`), one device each. iptables lists a set of
 * devices as if it matched everything, and a `ct` expression makes the table "incompatible" for every later iptables
 * call, including ufw's.
 */
import { KernelError } from "../error.ts";
import type { Nft } from "../types.ts";
import { effectOfExpressions, finalDenialIndex } from "./forward-denial.ts";
import type { PolicyFamily } from "./iptables.ts";

/** The chain that Docker documents for operators' rules. */
export const USER_CHAIN = "DOCKER-USER";

export interface ForwardChain {
  readonly family: PolicyFamily;
  /** The chain of iptables-legacy, rather than that of iptables-nft. */
  readonly isLegacy?: true;
}

/** A jump from FORWARD to the user chain. */
export interface UserJump extends ForwardChain {
  /** Whether a missing user chain is created. Otherwise the jump is added only if the chain exists. */
  readonly createsChain?: boolean;
}

export const forwardChainOf = ({ family, isLegacy }: ForwardChain): ForwardChain => ({
  family,
  ...(isLegacy && { isLegacy }),
});

export type Direction = "iifname" | "oifname";

/** A rule that accepts a device's packets. */
export interface ForwardRule extends ForwardChain {
  readonly direction: Direction;
  readonly device: string;
  /** The handle of the final denial that it must precede. */
  readonly before?: number;
}

/**
 * Which final denial counts as a chain's policy. One that was inserted ahead of the jump to the user chain stops
 * containers under Docker too, until the next start moves the jump to the top.
 */
export type DenialScope = "none" | "afterJump" | "any";

export interface ForwardPolicy extends ForwardChain {
  /** The position of the jump to the user chain; undefined if there is none ahead of `acceptRules`. */
  readonly jump?: number | undefined;
  /** Whether the chain's policy is DROP. */
  readonly drops: boolean;
  /** The handle of the final denial, if it counts as the policy. In iptables-legacy a handle is a rule's index. */
  readonly denial?: number | undefined;
  /** The rules with the given mark, and their handles. `isUnreachable` means that the rule follows `denial`. */
  readonly acceptRules: readonly (ForwardRule & { readonly handle: number; readonly isUnreachable?: true })[];
  /**
   * Rules of the same form whose comment nft cannot read, as after `iptables-save` and `iptables-restore`. They may be
   * the operator's, so they are neither repeated nor deleted.
   */
  readonly restored?: readonly Omit<ForwardRule, "family">[];
}

interface Item {
  readonly chain?: { readonly hook?: string; readonly policy?: string };
  readonly rule?: { readonly handle: number; readonly comment?: string; readonly expr: readonly unknown[] };
}

/** A longer chain is more than a way to log and reject, and may be a blocklist that takes seconds to list. */
const MAX_DENYING_CHAIN = 16;

const rulesIn = (listed: readonly Item[] = []) => listed.flatMap(({ rule }) => rule ?? []);

/** Reads the FORWARD chains that exist. Only rules whose comment is `mark` are returned. */
export function forwardPolicies(
  nft: Pick<Nft, "list" | "rules">,
  mark: string,
  scope: DenialScope = "none",
): ForwardPolicy[] {
  return (["ip", "ip6"] as const).flatMap((family) => {
    const listed = listOf(nft, `chain ${family} filter FORWARD`);
    if (!listed) return [];
    const drops = listed.some(({ chain }) => chain?.hook === "forward" && chain.policy === "drop");
    const rules = rulesIn(listed);
    const jump = rules.findIndex(isUserJump);
    const effectsOf = (chain: string) =>
      chain !== USER_CHAIN &&
      /^[\w./-]+$/.test(chain) &&
      nft.rules({ family, name: "filter" }, chain).length <= MAX_DENYING_CHAIN
        ? rulesIn(listOf(nft, `chain ${family} filter ${chain}`)).map(({ expr }) => effectOfExpressions(expr))
        : [];
    const effects = scope === "none" ? [] : rules.map(({ expr }) => effectOfExpressions(expr));
    const end = finalDenialIndex(effects, effectsOf, scope === "any" ? 0 : jump + 1) ?? rules.length;
    const acceptRules = rules.flatMap(({ comment, expr, handle }, index) => {
      const accept = comment === mark ? parseAcceptRule(expr) : undefined;
      return accept ? [{ family, ...accept, handle, ...(index > end && { isUnreachable: true as const }) }] : [];
    });
    const firstAccept = rules.findIndex(({ comment }) => comment === mark);
    const restored = rules.slice(0, end).flatMap(({ expr }) => (isRestored(expr) && parseAcceptRule(expr)) || []);
    const denial = rules[end]?.handle;
    return [{ family, drops, denial, acceptRules, restored, jump: jumpPosition(jump, firstAccept) }];
  });
}

/**
 * Returns the index of the jump to the user chain if it precedes Skein's first accept rule. Both arguments are rule
 * indexes, or -1 if there is no such rule.
 */
export const jumpPosition = (jump: number, firstAccept: number): number | undefined =>
  jump >= 0 && (firstAccept < 0 || jump < firstAccept) ? jump : undefined;

const withoutCounter = (expressions: readonly unknown[]): string =>
  JSON.stringify(expressions.filter((expression) => !Object.hasOwn(Object(expression), "counter")));

const isUserJump = ({ expr }: NonNullable<Item["rule"]>): boolean =>
  withoutCounter(expr) === `[{"jump":{"target":"${USER_CHAIN}"}}]`;

const isRestored = (expressions: readonly unknown[]): boolean =>
  withoutCounter(expressions.slice(1)) === '[{"xt":{"type":"match","name":"comment"}},{"accept":null}]';

/**
 * Returns a script that makes the jump to the user chain the first rule of FORWARD. The jump has no comment, so that
 * `iptables -C FORWARD -j DOCKER-USER` finds it, in scripts and in Docker.
 */
export function userJumpScript(nft: Pick<Nft, "list">, { family, createsChain }: UserJump): string {
  const listed = listOf(nft, `chain ${family} filter FORWARD`);
  const old = listed?.flatMap(({ rule }) => (rule && isUserJump(rule) ? rule : [])) ?? [];
  return [
    `add table ${family} filter\n`,
    listed ? "" : `add chain ${family} filter FORWARD { type filter hook forward priority filter; }\n`,
    createsChain ? `add chain ${family} filter ${USER_CHAIN}\n` : "",
    ...old.map(({ handle }) => deleteForwardRule({ family, handle })),
    `insert rule ${family} filter FORWARD counter jump ${USER_CHAIN}\n`,
  ].join("");
}

/** The chain belongs to other software, so an unreadable one is skipped instead of causing a failure. */
function listOf(nft: Pick<Nft, "list">, what: string): Item[] | undefined {
  try {
    return nft.list(what) as Item[] | undefined;
  } catch (error) {
    if (error instanceof KernelError) return undefined;
    throw error;
  }
}

function parseAcceptRule(expressions: readonly unknown[]): Omit<ForwardRule, "family"> | undefined {
  const { match } = (expressions[0] ?? {}) as {
    match?: { op?: string; left?: { meta?: { key?: string } }; right?: unknown };
  };
  const key = match?.left?.meta?.key;
  if ((key !== "iifname" && key !== "oifname") || match?.op !== "==" || typeof match.right !== "string")
    return undefined;
  return { direction: key, device: match.right };
}

export function forwardAcceptRule({ family, direction, device, before }: ForwardRule, mark: string): string {
  const rule = `${direction} "${device}" counter accept comment "${mark}"`;
  const chain = `${family} filter FORWARD`;
  return before === undefined ? `add rule ${chain} ${rule}\n` : `insert rule ${chain} handle ${before} ${rule}\n`;
}

export const deleteForwardRule = ({ family, handle }: { family: PolicyFamily; handle: number }): string =>
  `delete rule ${family} filter FORWARD handle ${handle}\n`;

/** A script that sets the policy, and creates the chain as `iptables` would if it is missing. */
export const policyScript = (family: PolicyFamily, policy: "drop" | "accept"): string =>
  `add table ${family} filter\nadd chain ${family} filter FORWARD { type filter hook forward priority filter; policy ${policy}; }\n`;

/**
 * Plans the changes after which exactly these devices are accepted in chains whose policy is DROP or that have a
 * `denial`, and other chains have no rules of ours.
 */
export function forwardRuleChanges(
  policies: readonly ForwardPolicy[],
  devices: readonly string[],
): { add: ForwardRule[]; remove: ForwardPolicy["acceptRules"][number][] } {
  const add: ForwardRule[] = [];
  const remove: ForwardPolicy["acceptRules"][number][] = [];
  for (const { drops, denial, acceptRules, restored = [], ...chain } of policies) {
    const missing = new Map<string, ForwardRule>();
    const place = { ...forwardChainOf(chain), ...(denial !== undefined && { before: denial }) };
    for (const device of drops || denial !== undefined ? devices : []) {
      for (const direction of ["iifname", "oifname"] as const) {
        missing.set(`${direction} ${device}`, { ...place, direction, device });
      }
    }
    // Duplicates are removed too.
    for (const accept of acceptRules) {
      if (accept.isUnreachable || !missing.delete(`${accept.direction} ${accept.device}`)) remove.push(accept);
    }
    for (const { direction, device } of restored) missing.delete(`${direction} ${device}`);
    add.push(...missing.values());
  }
  return { add, remove };
}
