/**
 * Load-balancing rules that DNAT each connection to a random backend, encoded as raw netlink messages.
 *
 * The rules are the same as libnftables would write. With few backends: `numgen random mod 2 0 dnat to 10.0.0.2` and
 * `dnat to 10.0.0.3`. With many: `dnat to numgen random mod 9 map @name` and `dnat to 10.0.0.2`, and only the changed
 * map elements are written. That second rule catches a connection that arrives during an update and draws a slot that
 * was just removed.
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
/** NFT_NAT_DNAT. */
const DESTINATION = 1;

const be32 = (value: number) => u32(value).swap32();

/** The requests that replace a chain's rules for a new list of backends. */
export function randomDnatRequests(dnat: RandomDnat): NetlinkRequest[] {
  const { family, chain, addresses, before } = dnat;
  const message = () => messageAbout(dnat);
  const flush = { type: DELETE_RULE, flags: 0, builder: message().text(rule.chain, chain) };
  /** A rule that DNATs to the address that `choose` leaves in the register. */
  const translate = (choose: (list: MessageBuilder) => void): NetlinkRequest => {
    const builder = message().text(rule.chain, chain);
    builder.nest(rule.expressions, (list) => {
      choose(list);
      expression(list, "nat", (part) => numbers(part, DESTINATION, families[family], REGISTER));
    });
    return { type: NEW_RULE, flags: NLM_F_CREATE | APPEND, builder };
  };
  /** A rule that DNATs one in `oneOf` connections to this address. */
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
  /** The slots of `these` that are missing or different in `others`. */
  const slots = (these: readonly string[], others: readonly string[]) =>
    these.flatMap((address, slot) => (address === others[slot] ? [] : { key: u32(slot), value: toBytes(address) }));
  return [
    flush,
    ...elementRequests(dnat, chain, slots(before, addresses), slots(addresses, before)),
    oneOfThem,
    to(addresses[0] ?? ""),
  ];
}

/** Writes the values as attributes 1, 2, and so on. */
function numbers(part: MessageBuilder, ...values: readonly number[]): void {
  for (const [at, value] of values.entries()) part.attr(at + 1, be32(value));
}

function expression(list: MessageBuilder, name: string, fill: (part: MessageBuilder) => unknown): void {
  list.nest(LIST_ELEMENT, (element) => {
    element.text(1, name).nest(2, (data) => void fill(data));
  });
}
