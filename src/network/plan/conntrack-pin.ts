/**
 * Keeps conntrack enabled in a sandbox. Linux tracks a namespace's connections only while some rule there needs it. If
 * the last NAT rule were removed (a service without tasks, the last published port), replies on open connections would
 * arrive untranslated and be reset. This table is therefore added with the first NAT rule and stays for the namespace's
 * lifetime. Before that, a container's packets pass no rule at all.
 *
 * Likewise, the kernel applies NAT to open connections only while a NAT chain exists; an empty one is enough.
 *
 * The rule is in a chain that no packet traverses, since its presence is enough. The host's namespace does not need the
 * table, because the bridge firewall always matches on connection state.
 */
import { baseChain, chain, DSTNAT, type PlannedTable, tableId, tableOf } from "./nft-table.ts";

export const conntrackPinTable: PlannedTable = tableOf("inet", "skein-tracking", [
  chain("on", ["ct state new"]),
  baseChain("translating", "nat", "output", DSTNAT, []),
]);

export const CONNTRACK_PIN_ID = tableId(conntrackPinTable);
