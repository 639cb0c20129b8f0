/** Lists nftables tables and rules over raw netlink. libnftables would read their entire contents just to list their names. */
import type { RuleOutline, TableName } from "../types.ts";
import { attributes, MessageBuilder, textAttribute } from "./codec.ts";
import type { NetlinkSocket } from "./socket.ts";

const GET_TABLE = (10 << 8) | 1;
const NAME = 1;
const HANDLE = 4;
/** A struct nfgenmsg that selects all families. */
const header = Buffer.alloc(4);

/** nft's names for the `NFPROTO_…` numbers. */
export const familyNames = new Map([
  [1, "inet"],
  [2, "ip"],
  [3, "arp"],
  [5, "netdev"],
  [7, "bridge"],
  [10, "ip6"],
]);

export function listTables(socket: NetlinkSocket): { family: string; name: string; handle: number }[] {
  return socket.dump("list tables", GET_TABLE, new MessageBuilder(header)).map(({ body }) => {
    const attrs = attributes(body, 4);
    const family = body.readUInt8();
    return {
      family: familyNames.get(family) ?? String(family),
      name: textAttribute(attrs, NAME) ?? "",
      handle: Number(attrs.get(HANDLE)?.readBigUInt64BE() ?? 0n),
    };
  });
}

const GET_RULE = (10 << 8) | 7;
const RULE_TABLE = 1;
const RULE_CHAIN = 2;
const RULE_HANDLE = 3;
const RULE_USERDATA = 7;

export function listRules(socket: NetlinkSocket, { family, name }: TableName, chain?: string): RuleOutline[] {
  const number = familyNames.entries().find(([, familyName]) => familyName === family)?.[0] ?? 0;
  const request = new MessageBuilder(Buffer.from([number, 0, 0, 0])).text(RULE_TABLE, name);
  if (chain !== undefined) request.text(RULE_CHAIN, chain);
  return socket.dump("list rules", GET_RULE, request).map(({ body }) => {
    const attrs = attributes(body, 4);
    // The user data holds a type byte (0 for a comment), a length byte and a NUL-terminated text.
    const data = attrs.get(RULE_USERDATA);
    const comment = data?.[0] === 0 ? data.toString("utf8", 2, 1 + (data[1] ?? 0)) : "";
    const handle = Number(attrs.get(RULE_HANDLE)?.readBigUInt64BE() ?? 0);
    return { chain: textAttribute(attrs, RULE_CHAIN) ?? "", handle, comment };
  });
}
