/**
 * Rules that deal connections to one of several addresses at random, by the kernel's own messages. libnftables, which can write any
 * rule, allocates and clears megabytes for each script: 0.5 to 4 ms, for every container that calls a service, whenever one of its
 * tasks comes or goes.
 *
 * What is written is what libnftables writes, and `nft` shows it so. For few addresses: `numgen random mod 2 0 dnat to 10.0.0.2` and
 * `dnat to 10.0.0.3`. For many: `dnat to numgen random mod 9 map @name` and `dnat to 10.0.0.2`, and of the map only the elements that
 * differ. The second rule is for a connection that is on its way while this is written, and draws a number that has just gone.
 */
import { oncePer } from "../../base/memo.ts";
import { toBytes } from "../inet.ts";
import { AF_INET, AF_INET6 } from "../libc.ts";
import { type Deal, FEW_TO_DEAL } from "../types.ts";
import { MessageBuilder, NLM_F_CREATE, u32 } from "./codec.ts";
import type { NetlinkRequest, NetlinkSocket } from "./socket.ts";

const NFTABLES = 10;
const NEW_RULE = (NFTABLES << 8) | 6;
const DELETE_RULE = (NFTABLES << 8) | 8;
const NEW_SET_ELEMENTS = (NFTABLES << 8) | 12;
const DELETE_SET_ELEMENTS = (NFTABLES << 8) | 14;
const BATCH_BEGIN = 16;
const BATCH_END = 17;
const APPEND = 0x800;

const TABLE = 1;
const LIST_ELEMENT = 1;
const DATA_VALUE = 1;
const rule = { chain: 2, expressions: 4 } as const;
const elements = { set: 2, list: 3, key: 1, data: 2 } as const;

const families = { 4: AF_INET, 6: AF_INET6 } as const;
const REGISTER = 1;
const RANDOM = 1;
const EQUAL = 0;
/** What a NAT changes. */
const DESTINATION = 1;
/** Elements in one message: a list of them is no longer than 64 KiB. */
const MOST = 1_000;

const be32 = (value: number) => u32(value).swap32();
/** struct nfgenmsg */
const header = (family: number, resource = 0) => Buffer.from([family, 0, resource >> 8, resource & 0xff]);

/** Makes each chain deal anew; all at once, or none. */
export function deal(socket: NetlinkSocket, deals: readonly Deal[]): void {
  const batch = (type: number) => ({ type, flags: 0, builder: new MessageBuilder(header(0, NFTABLES)) });
  socket.transaction("deal connections", batch(BATCH_BEGIN), requestsOf(deals), batch(BATCH_END));
}

/** The same go to each container of a network. */
const requestsOf = oncePer((deals: readonly Deal[]) => deals.flatMap(messagesOf));

function messagesOf({ family, table, chain, addresses, before }: Deal): NetlinkRequest[] {
  const message = () => new MessageBuilder(header(families[family])).text(TABLE, table);
  const flush = { type: DELETE_RULE, flags: 0, builder: message().text(rule.chain, chain) };
  /** A rule that changes the destination to what `choose` leaves in the register. */
  const translate = (choose: (list: MessageBuilder) => void): NetlinkRequest => {
    const builder = message().text(rule.chain, chain);
    builder.nest(rule.expressions, (list) => {
      choose(list);
      expression(list, "nat", (part) => numbers(part, DESTINATION, families[family], REGISTER));
    });
    return { type: NEW_RULE, flags: NLM_F_CREATE | APPEND, builder };
  };
  /** To this address, for one connection of so many. */
  const to = (address: string, oneOf = 1) =>
    translate((list) => {
      if (oneOf > 1) {
        expression(list, "numgen", (part) => numbers(part, REGISTER, oneOf, RANDOM, 0));
        expression(list, "cmp", (part) => {
          numbers(part, REGISTER, EQUAL);
          part.nest(3, (data) => void data.attr(DATA_VALUE, u32(0)));
        });
      }
      expression(list, "immediate", (part) =>
        part.attr(1, be32(REGISTER)).nest(2, (data) => void data.attr(DATA_VALUE, toBytes(address))),
      );
    });
  if (addresses.length <= FEW_TO_DEAL)
    return [flush, ...addresses.map((address, index) => to(address, addresses.length - index))];
  const oneOfThem = translate((list) => {
    expression(list, "numgen", (part) => numbers(part, REGISTER, addresses.length, RANDOM, 0));
    expression(list, "lookup", (part) => part.attr(2, be32(REGISTER)).attr(3, be32(REGISTER)).text(1, chain));
  });
  /** The slots of `these` that `others` have not, or fill otherwise. */
  const slots = (type: number, these: readonly string[], others: readonly string[]): NetlinkRequest[] => {
    const differing = these.flatMap((address, slot) => (address === others[slot] ? [] : [{ address, slot }]));
    return Array.from({ length: Math.ceil(differing.length / MOST) }, (_, part) => {
      const builder = message().text(elements.set, chain);
      builder.nest(elements.list, (list) => {
        for (const { address, slot } of differing.slice(part * MOST, (part + 1) * MOST)) {
          list.nest(LIST_ELEMENT, (element) => {
            element.nest(elements.key, (key) => void key.attr(DATA_VALUE, u32(slot)));
            if (type === NEW_SET_ELEMENTS)
              element.nest(elements.data, (data) => void data.attr(DATA_VALUE, toBytes(address)));
          });
        }
      });
      return { type, flags: type === NEW_SET_ELEMENTS ? NLM_F_CREATE : 0, builder };
    });
  };
  return [
    flush,
    ...slots(DELETE_SET_ELEMENTS, before, addresses),
    ...slots(NEW_SET_ELEMENTS, addresses, before),
    oneOfThem,
    to(addresses[0] ?? ""),
  ];
}

/** The first attributes, in their order. */
function numbers(part: MessageBuilder, ...values: readonly number[]): void {
  for (const [at, value] of values.entries()) part.attr(at + 1, be32(value));
}

function expression(list: MessageBuilder, name: string, fill: (part: MessageBuilder) => unknown): void {
  list.nest(LIST_ELEMENT, (element) => {
    element.text(1, name).nest(2, (data) => void fill(data));
  });
}
