/**
 * Finds the final denial of a FORWARD chain: the first rule that drops or rejects every packet, by itself or through a
 * chain that does nothing else but log. Some providers' images end the chain with one instead of setting its policy.
 * Rules that were appended after it are never reached. Pure.
 */

/** What a rule does to every packet. "other" is any rule with a condition, unless it only logs. */
export type RuleEffect = "deny" | "log" | "other" | { readonly chain: string };

/** Returns the index of the final denial among `rules`, or undefined. The kernel refuses loops of chains. */
export function finalDenialIndex(
  rules: readonly RuleEffect[],
  effectsOf: (chain: string) => readonly RuleEffect[],
  from = 0,
): number | undefined {
  const denies = (effect: RuleEffect | undefined): boolean =>
    typeof effect === "object" ? denies(effectsOf(effect.chain).find((inner) => inner !== "log")) : effect === "deny";
  const index = rules.findIndex((effect, at) => at >= from && denies(effect));
  return index < 0 ? undefined : index;
}

/** `rule` is a line of `iptables-save`, with or without its `-A CHAIN`. */
export function effectOfText(rule: string): RuleEffect {
  const bare = rule.replace(/^-A \S+ /, "").replace(/-m comment --comment (?:"(?:\\.|[^"\\])*"|\S+) /, "");
  if (/(?:^| )-j (?:NF)?LOG(?: |$)/.test(bare)) return "log";
  const target = /^-[jg] (\S+)(?: --reject-with \S+)?$/.exec(bare)?.[1];
  if (target === undefined) return "other";
  return target === "DROP" || target === "REJECT" ? "deny" : { chain: target };
}

interface Expression {
  readonly xt?: { readonly name?: string } | null;
  readonly jump?: { readonly target: string };
  readonly goto?: { readonly target: string };
}

/** `expressions` are those of a rule in nft's JSON, which has only the name of an iptables extension. */
export function effectOfExpressions(expressions: readonly unknown[]): RuleEffect {
  const nameOf = (expression: Expression) => expression.xt?.name?.toLowerCase() ?? Object.keys(expression)[0] ?? "";
  const all = expressions as readonly Expression[];
  const effective = all.filter((expression) => !/^(counter|comment)$/.test(nameOf(expression)));
  const last = effective.pop();
  if (!last) return "other";
  if (/^(nf)?log$/.test(nameOf(last))) return "log";
  if (effective.some((expression) => nameOf(expression) !== "log")) return "other";
  const chain = (last.jump ?? last.goto)?.target;
  return chain !== undefined ? { chain } : /^(drop|reject)$/.test(nameOf(last)) ? "deny" : "other";
}
