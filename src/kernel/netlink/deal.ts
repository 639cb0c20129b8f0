/**
 * Rules that deal connections to one of several addresses at random, by the kernel's own messages. libnftables, which can write any
 * rule, allocates and clears megabytes for each script: 0.5 to 4 ms, for every container that calls a service, whenever one of its
 * tasks comes or goes.
 *
 * What is written is what libnftables writes, and `nft` shows it so. For few addresses: `numgen random mod 2 0 dnat to 10.0.0.2` and
 * `dnat to 10.0.0.3`. For many: `dnat to numgen random mod 5 map { 0 : 10.0.0.2, … }` and `dnat to 10.0.0.2`. The second is for a
 * connection that is on its way while this is written: the kernel empties the map of the rule that goes before it takes the rule away.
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
const NEW_SET = (NFTABLES << 8) | 9;
const NEW_SET_ELEMENTS = (NFTABLES << 8) | 12;
const BATCH_BEGIN = 16;
const BATCH_END = 17;
const APPEND = 0x800;

const TABLE = 1;
const LIST_ELEMENT = 1;
const DATA_VALUE = 1;
const rule = { chain: 2, expressions: 4 } as const;
const set = {
  name: 2,
  flags: 3,
  keyType: 4,
  keyLength: 5,
  dataType: 6,
  dataLength: 7,
  description: 9,
  id: 10,
} as const;
const SET_USER_DATA = 13;
const elements = { set: 2, list: 3, setId: 4, key: 1, data: 2 } as const;

/** Anonymous, constant, a map: it goes with its rule. */
const MAP_FLAGS = 0x1 | 0x2 | 0x8;
/** The kernel makes a name of it. */
const MAP_NAME = "__map%d";
/** nft's own numbers of types, by which it shows the map: an integer in the host's order, an address. */
const INTEGER = 4;
const types = {
  4: { family: AF_INET, address: 7, length: 4 },
  6: { family: AF_INET6, address: 8, length: 16 },
} as const;
/** As nft notes it: the byte order of keys (1: the host's) and of data (2: the network's). */
const byteOrders = Buffer.from([0, 4, 1, 0, 0, 0, 1, 4, 2, 0, 0, 0]);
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
const requestsOf = oncePer((deals: readonly Deal[]) => deals.flatMap((one, index) => messagesOf(one, index + 1)));

function messagesOf({ family, table, chain, addresses }: Deal, id: number): NetlinkRequest[] {
  const type = types[family];
  const message = () => new MessageBuilder(header(type.family)).text(TABLE, table);
  const flush = { type: DELETE_RULE, flags: 0, builder: message().text(rule.chain, chain) };
  /** A rule that changes the destination to what `choose` leaves in the register. */
  const translate = (choose: (list: MessageBuilder) => void): NetlinkRequest => {
    const builder = message().text(rule.chain, chain);
    builder.nest(rule.expressions, (list) => {
      choose(list);
      expression(list, "nat", (part) => numbers(part, DESTINATION, type.family, REGISTER));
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
    expression(list, "lookup", (part) =>
      part.attr(2, be32(REGISTER)).attr(3, be32(REGISTER)).text(1, MAP_NAME).attr(4, be32(id)),
    );
  });
  const map = message()
    .text(set.name, MAP_NAME)
    .attr(set.flags, be32(MAP_FLAGS))
    .attr(set.keyType, be32(INTEGER))
    .attr(set.keyLength, be32(4))
    .attr(set.dataType, be32(type.address))
    .attr(set.dataLength, be32(type.length))
    .attr(set.id, be32(id))
    .nest(set.description, (description) => void description.attr(1, be32(addresses.length)))
    .attr(SET_USER_DATA, byteOrders);
  const members = Array.from({ length: Math.ceil(addresses.length / MOST) }, (_, part) => {
    const some = message().text(elements.set, MAP_NAME).attr(elements.setId, be32(id));
    return some.nest(elements.list, (list) => {
      for (let index = part * MOST; index < Math.min(addresses.length, (part + 1) * MOST); index++) {
        list.nest(LIST_ELEMENT, (element) => {
          element.nest(elements.key, (key) => void key.attr(DATA_VALUE, u32(index)));
          element.nest(elements.data, (data) => void data.attr(DATA_VALUE, toBytes(addresses[index] ?? "")));
        });
      }
    });
  });
  return [
    flush,
    { type: NEW_SET, flags: NLM_F_CREATE, builder: map },
    ...members.map((builder) => ({ type: NEW_SET_ELEMENTS, flags: NLM_F_CREATE, builder })),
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
