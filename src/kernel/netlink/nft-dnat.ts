/**
 * Rules that deal connections to one of several addresses at random, by the kernel's own messages.
 *
 * What is written is what libnftables writes, and `nft` shows it so. For few addresses: `numgen random mod 2 0 dnat to 10.0.0.2` and
 * `dnat to 10.0.0.3`. For many: `dnat to numgen random mod 9 map @name` and `dnat to 10.0.0.2`, and of the map only the elements that
 * differ. The second rule is for a connection that is on its way while this is written, and draws a number that has just gone.
 */
import { toBytes } from "../sockets/inet.ts";
import { type RandomDnat, MAX_INLINE_BACKENDS } from "../types.ts";
import { type MessageBuilder, NLM_F_CREATE, u32 } from "./codec.ts";
import { DATA_VALUE, elementRequests, families, LIST_ELEMENT, messageAbout, NFTABLES } from "./nft-messages.ts";
import type { NetlinkRequest } from "./socket.ts";

const NEW_RULE = (NFTABLES << 8) | 6;
const DELETE_RULE = (NFTABLES << 8) | 8;
const APPEND = 0x800;

const rule = { chain: 2, expressions: 4 } as const;

const REGISTER = 1;
const RANDOM = 1;
const EQUAL = 0;
/** What a NAT changes. */
const DESTINATION = 1;

const be32 = (value: number) => u32(value).swap32();

/** They make a chain deal anew. */
export function randomDnatRequests(deal: RandomDnat): NetlinkRequest[] {
  const { family, chain, addresses, before } = deal;
  const message = () => messageAbout(deal);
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
  if (addresses.length <= MAX_INLINE_BACKENDS)
    return [flush, ...addresses.map((address, index) => to(address, addresses.length - index))];
  const oneOfThem = translate((list) => {
    expression(list, "numgen", (part) => numbers(part, REGISTER, addresses.length, RANDOM, 0));
    expression(list, "lookup", (part) => part.attr(2, be32(REGISTER)).attr(3, be32(REGISTER)).text(1, chain));
  });
  /** The slots of `these` that `others` have not, or fill otherwise. */
  const slots = (these: readonly string[], others: readonly string[]) =>
    these.flatMap((address, slot) => (address === others[slot] ? [] : { key: u32(slot), value: toBytes(address) }));
  return [
    flush,
    ...elementRequests(deal, chain, slots(before, addresses), slots(addresses, before)),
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
