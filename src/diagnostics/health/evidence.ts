/** Turns the kernel's evidence about dropped packets into text for `skein trace` and `skein doctor`. Pure. */
import type { ForeignTranslation, RuleDrop } from "../../network/trace/protocol.ts";

type Counters = Readonly<Record<string, number>>;

const MAX_COUNTERS = 4;
/** The smallest increase of a counter that is evidence. Probes are repeated, so a rise by 1 is unrelated traffic. */
const MIN_RISE = 2;

export const ruleOf = ({ chain, rule }: Pick<RuleDrop, "chain" | "rule">): string =>
  rule === "" ? `chain ${chain} has the policy drop` : `chain ${chain} has the rule \`${rule}\``;

export function translationText(
  { table, chain, rule, field, from, to }: Omit<ForeignTranslation, "index" | "isReply">,
  packet: string,
): string {
  const by =
    rule === ""
      ? `a rule that cannot be traced (see table ${table})`
      : `the rule \`${rule}\` (table ${table}, chain ${chain})`;
  return `${by} changes the ${packet}'s ${field} from ${from} to ${to}`;
}

/** Describes the counters that rose most, such as "UdpInCsumErrors rose by 5". Returns "" if none rose. */
export const countersText = (counters: Counters): string =>
  Object.entries(counters)
    .sort(([, a], [, b]) => b - a)
    .slice(0, MAX_COUNTERS)
    .map(([name, rise]) => `${name} rose by ${rise}`)
    .join(", ");

/** Like `countersText`, but only for counters whose names match `kind` and that rose by at least `MIN_RISE`. */
export const risen = (counters: Counters | undefined, kind: RegExp): string =>
  countersText(
    Object.fromEntries(Object.entries(counters ?? {}).filter(([name, rise]) => kind.test(name) && rise >= MIN_RISE)),
  );

export const checksumErrors = /CsumErrors$/;

export const offloadRemedy = (host: string): string =>
  `turn checksum offload off on ${host} with \`ethtool -K DEVICE tx-checksum-ip-generic off\``;

/**
 * Explains a failed TCP exchange between two hosts from their kernel counters. If segments had wrong checksums,
 * `sender` names the host that sent them.
 */
export function exchangeEvidence(tcp: { readonly here: Counters; readonly there: Counters }, from: string, to: string) {
  const ends = [
    { counters: tcp.there, name: to, other: from },
    { counters: tcp.here, name: from, other: to },
  ];
  for (const { counters, name, other } of ends) {
    const text = risen(counters, checksumErrors);
    if (text) return { sender: other, text: `${name} discards them for wrong checksums (${text})` };
  }
  const counted = ends.flatMap(({ counters, name }) =>
    countersText(counters) ? `on ${name}, ${countersText(counters)}` : [],
  );
  return { sender: undefined, text: counted.join("; ") || "neither host counted a discarded packet" };
}
