/**
 * The operator's firewall hook: chain `skein-user` in table `inet operator`, which runs before all of Skein's filters.
 * A drop there is final. It sees all forwarded packets, and new connections to ports served by the userland proxy
 * (`datapath/relay.ts`), which terminate on this host and are never forwarded.
 *
 * The daemon creates the chain if it is missing and never modifies its rules. The table is not part of any plan and
 * lacks Skein's name prefix, so the reconciler never deletes it.
 */
import type { Protocol } from "./types.ts";

/** Before `filter` (0), after conntrack and DNAT. */
const PRIORITY = -10;
export const OPERATOR_TABLE = "inet operator";
const RELAYED_TYPE = "type inet_proto . inet_service;";

export interface RelayedPort {
  readonly protocol: Protocol;
  readonly port: number;
}

/** Builds one transaction that sets up the table and preserves the rules in `skein-user`. */
export function userChainScript(relayed: readonly RelayedPort[] = []): string {
  return [
    `add table ${OPERATOR_TABLE}`,
    `add set ${OPERATOR_TABLE} relayed { ${RELAYED_TYPE} }`,
    `add chain ${OPERATOR_TABLE} skein-user`,
    `add chain ${OPERATOR_TABLE} forward { type filter hook forward priority ${PRIORITY}; policy accept; }`,
    `add chain ${OPERATOR_TABLE} input { type filter hook input priority ${PRIORITY}; policy accept; }`,
    `flush chain ${OPERATOR_TABLE} forward`,
    `flush chain ${OPERATOR_TABLE} input`,
    `add rule ${OPERATOR_TABLE} forward jump skein-user`,
    `add rule ${OPERATOR_TABLE} input ct state new meta l4proto . th dport @relayed jump skein-user`,
    relayedScript(relayed, "all"),
  ].join("\n");
}

/** Builds a script that replaces the set of relayed ports ("all") or adds to it ("more"). */
export function relayedScript(relayed: readonly RelayedPort[], which: "all" | "more"): string {
  const elements = [...new Set(relayed.map(({ protocol, port }) => `${protocol} . ${port}`))];
  return [
    ...(which === "all" ? [`flush set ${OPERATOR_TABLE} relayed`] : []),
    // Avoid `add element`, for which libnftables reads other programs' sets (`confinedTo` in ../plan/nft-table.ts).
    ...(elements.length > 0
      ? [`add set ${OPERATOR_TABLE} relayed { ${RELAYED_TYPE} elements = { ${elements.join(", ")} }; }`]
      : []),
    "",
  ].join("\n");
}

/** Checks in a listing (`nft -j list table`) that both base chains jump to the operator's chain. */
export function isUserChainIntact(listed: readonly unknown[] | undefined): boolean {
  const leads = (chain: string) =>
    (listed ?? []).filter((item) => {
      const { rule } = item as { rule?: { chain?: string; expr?: unknown[] } };
      return rule?.chain === chain && JSON.stringify(rule.expr?.at(-1)) === '{"jump":{"target":"skein-user"}}';
    }).length === 1;
  return leads("forward") && leads("input");
}
