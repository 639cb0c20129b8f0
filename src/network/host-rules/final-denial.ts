/** Whether the final denial of FORWARD (`kernel/netfilter/forward-denial.ts`) counts as the chain's policy. */
import { hostForwardPolicies } from "../../kernel/netfilter/forward-chains.ts";
import { effectOfText, finalDenialIndex } from "../../kernel/netfilter/forward-denial.ts";
import { USER_CHAIN } from "../../kernel/netfilter/forward-policy.ts";
import type { Core } from "../core.ts";
import { RULE_MARK } from "../plan/types.ts";
import type { FilterTable } from "./iptables-rules.ts";
import { rulesUnderDocker } from "./mesh-path.ts";

/**
 * It does, except on a host that had such a rule when it was upgraded: there it may be what keeps published ports
 * closed. Call this before the first network is stored, by which an upgraded host is recognized.
 */
export function decideDenialAsPolicy({ store, options, namespaces, log }: Core): boolean {
  const stored = store.forwarding()?.isDenialPolicy;
  const reliesOnDenial = () =>
    store.networks().length + store.unread().length > 0 &&
    hostForwardPolicies(namespaces.host.nft, RULE_MARK, "any").some(({ denial }) => denial !== undefined);
  const isDenialPolicy = options.isDenialPolicy === true || (stored ?? !reliesOnDenial());
  try {
    if (isDenialPolicy !== stored) store.saveForwarding({ isDenialPolicy });
  } catch (error) {
    // The daemon must start on a full disk.
    log.warn("failed to store how a final reject in FORWARD is treated; the next start will decide again", { error });
  }
  return isDenialPolicy;
}

/** Returns the table as containers' packets meet it once Skein's accept rules precede the final denial. */
export function withoutFinalDenial<Table extends FilterTable>(table: Table): Table {
  const effectsOf = (chain: string) =>
    chain === USER_CHAIN ? [] : (table.chains.get(chain) ?? []).map(({ text }) => effectOfText(text));
  const end = finalDenialIndex(effectsOf("FORWARD"), effectsOf, rulesUnderDocker(table).length);
  if (end === undefined) return table;
  return { ...table, chains: new Map(table.chains).set("FORWARD", table.chains.get("FORWARD")?.slice(0, end) ?? []) };
}
