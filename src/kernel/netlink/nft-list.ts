/** Lists nftables tables over raw netlink. libnftables would read their entire contents just to list their names. */
import { attributes, MessageBuilder, textOf } from "./codec.ts";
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
      name: textOf(attrs, NAME) ?? "",
      handle: Number(attrs.get(HANDLE)?.readBigUInt64BE() ?? 0n),
    };
  });
}
