/**
 * Connection tracking, kept on. Linux tracks a namespace's connections only while some rule there needs it. Were the
 * last translation to go (a service without tasks, the last published port), tracking would end with it, and the answers
 * of every open connection would arrive untranslated and be reset. So this table comes with the first translation, and
 * stays until the namespace goes.
 *
 * Likewise it applies the translations of open connections only while some NAT chain exists; an empty one is enough.
 *
 * Without it a container's packets meet no rule at all.
 *
 * The rule is in a chain that no packet passes: that it is there is enough. The host's own namespace needs none: the
 * firewall of its bridges asks for connections' states whatever networks there are.
 */
import { baseChain, chain, DSTNAT, type PlannedTable, tableId, tableOf } from "./nft-table.ts";

export const conntrackPinTable: PlannedTable = tableOf("inet", "skein-tracking", [
  chain("on", ["ct state new"]),
  baseChain("translating", "nat", "output", DSTNAT, []),
]);

export const CONNTRACK_PIN_ID = tableId(conntrackPinTable);
