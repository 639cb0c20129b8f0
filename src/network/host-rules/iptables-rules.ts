/** Parses the filter table in the output of `iptables-save`. Pure. */

export interface RuleMatch {
  /** The extension (`-m`); "" for the built-in options. */
  readonly module: string;
  readonly option: string;
  readonly value: string;
  readonly isNegated: boolean;
}

export interface IptablesRule {
  /** The rule as `iptables -S` prints it. */
  readonly text: string;
  readonly chain: string;
  /** Its position in the chain. */
  readonly index: number;
  readonly matches: readonly RuleMatch[];
  readonly target: string;
  readonly isGoto: boolean;
  /** If it is the first of a long run of bans, it stands for them all, and these are their addresses. */
  readonly banned?: readonly string[];
}

/** A shorter list of rules about single clients stays as it is, so that a message can quote the very rule. */
export const MIN_LISTED_CLIENTS = 32;

const CLIENT = String.raw`(?:[\d.]+\/32|[\da-f]*:[\da-f:]+\/128)`;
/** A line, or a run of lines that each deny one address and have no other condition. Parsing each would stall the daemon. */
const lineOrBans = new RegExp(
  String.raw`^((-A \S+ -s )${CLIENT}( -j (?:DROP|REJECT(?: --reject-with \S+)?)))$(?:\n\2${CLIENT}\3$){${MIN_LISTED_CLIENTS - 1},}|^.+`,
  "gm",
);

export interface FilterTable {
  readonly chains: ReadonlyMap<string, readonly IptablesRule[]>;
  readonly policies: ReadonlyMap<string, string>;
}

export function parseFilter(saved: string): FilterTable {
  const chains = new Map<string, IptablesRule[]>();
  const policies = new Map<string, string>();
  for (const [lines, firstBan] of /^\*filter\n(.*?)^COMMIT$/ms.exec(saved)?.[1]?.matchAll(lineOrBans) ?? []) {
    const text = firstBan ?? lines;
    const banned = firstBan && lines.match(/(?<= -s )[^/]+/g);
    const [first = "", second = "", ...words] = text.match(/"(?:\\.|[^"\\])*"|\S+/g) ?? [];
    if (first.startsWith(":")) {
      chains.set(first.slice(1), []);
      policies.set(first.slice(1), second);
    }
    const rules = first === "-A" ? chains.get(second) : undefined;
    rules?.push({ text, chain: second, index: rules.length, ...parseRule(words), ...(banned && { banned }) });
  }
  return { chains, policies };
}

function parseRule(words: string[]): Pick<IptablesRule, "matches" | "target" | "isGoto"> {
  const matches: RuleMatch[] = [];
  const hasValue = () => /^[^-!]/.test(words[0] ?? "");
  let module = "";
  while (words.length > 0) {
    const isNegated = words[0] === "!";
    const option = words.splice(0, isNegated ? 2 : 1).at(-1) ?? "";
    if (option === "-j" || option === "-g") return { matches, target: words[0] ?? "", isGoto: option === "-g" };
    if (option === "--comment") words.shift();
    else if (option === "-m") {
      module = words.shift() ?? "";
      if (!/^(--|!)/.test(words[0] ?? "")) matches.push({ module, option, value: module, isNegated });
    } else {
      const values = [];
      while (hasValue()) values.push(words.shift());
      matches.push({ module, option, value: values.join(" "), isNegated });
    }
  }
  return { matches, target: "", isGoto: false };
}
