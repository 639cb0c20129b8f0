/** The host's input rules, from iptables or nftables, in the syntax of nftables. */
import type { Family } from "../../../base/net/address.ts";

export interface InputRule {
  /** The conditions. "" matches every packet. */
  readonly match: string;
  /** A rule that sets a mark is never copied, because the mark could reroute a packet that is forwarded. */
  readonly verdict: "accept" | "drop" | "reject" | "return" | "jump" | "goto" | "mark";
  /** The chain of a jump or goto, or the `with …` of a rejection. */
  readonly argument: string;
  /** Whether the rule has further conditions, which cannot be evaluated outside its own chain. */
  readonly isPartial: boolean;
  /** The chain that has the rule, and the rule as its own program prints it. */
  readonly chain: string;
  readonly text: string;
  /** See `IptablesRule.banned`. It is gone once the lists are folded (`address-lists.ts`). */
  readonly banned?: readonly string[] | undefined;
}

export interface InputSet {
  /** The lines of its declaration. */
  readonly head: readonly string[];
  readonly elements: readonly string[];
  /** Whether its elements can change without an nftables transaction. */
  readonly isVolatile: boolean;
}

export interface InputTable {
  /** Such as "inet filter" or "iptables-legacy filter". */
  readonly name: string;
  readonly families: readonly Family[];
  /** The chains on the input hook, and those that only set marks on the way there. */
  readonly hooks: readonly { readonly chain: string; readonly dropsByPolicy: boolean }[];
  readonly chains: ReadonlyMap<string, readonly InputRule[]>;
  readonly sets: ReadonlyMap<string, InputSet>;
}

/** A published port in one address family. */
export interface InputPort {
  readonly family: Family;
  readonly protocol: string;
  readonly port: number;
}

/** The set in which a rule keeps a rate or a count for each `key`. */
export const meterSet = (key: string, expires: boolean): InputSet => ({
  head: [`typeof ${key.replace(/ & \S+/g, "")}`, "size 65535", expires ? "flags dynamic,timeout" : "flags dynamic"],
  elements: [],
  isVolatile: false,
});
