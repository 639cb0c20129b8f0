/** The common parts of nftables netlink messages, and the messages for set and map elements. */
import { AF_INET, AF_INET6 } from "../libc.ts";
import type { InTable, TableName } from "../types.ts";
import { MessageBuilder, NLM_F_CREATE } from "./codec.ts";
import { familyNames } from "./nft-list.ts";
import type { NetlinkRequest } from "./socket.ts";

export const NFTABLES = 10;
const NEW_SET_ELEMENTS = (NFTABLES << 8) | 12;
const DELETE_SET_ELEMENTS = (NFTABLES << 8) | 14;

const TABLE = 1;
export const LIST_ELEMENT = 1;
export const DATA_VALUE = 1;
const elements = { set: 2, list: 3, key: 1, data: 2, flags: 3 } as const;
const INTERVAL_END = Buffer.from([0, 0, 0, 1]);
/** Keeps the element list of a message within the 64 KiB limit of an attribute. */
const MAX_ELEMENTS = 1_000;

export const families = { 4: AF_INET, 6: AF_INET6 } as const;

/** struct nfgenmsg */
const header = (family: number, resource = 0) => Buffer.from([family, 0, resource >> 8, resource & 0xff]);

const bound = (type: number): NetlinkRequest => ({ type, flags: 0, builder: new MessageBuilder(header(0, NFTABLES)) });
/** The messages that enclose a transaction: NFNL_MSG_BATCH_BEGIN and NFNL_MSG_BATCH_END. */
export const batchBounds = { begin: bound(16), end: bound(17) } as const;

const familyNumbers = new Map([...familyNames].map(([number, name]) => [name, number]));

/** Starts a message with the family and name of a table. */
export const messageAbout = (place: InTable | TableName): MessageBuilder =>
  "table" in place
    ? new MessageBuilder(header(families[place.family])).text(TABLE, place.table)
    : new MessageBuilder(header(familyNumbers.get(place.family) ?? 0)).text(TABLE, place.name);

export interface RawElement {
  readonly key: Buffer;
  /** Only map elements have a value. */
  readonly value: Buffer | undefined;
  /** The key ends the interval that the previous element has begun. */
  readonly isEnd?: boolean;
}

/**
 * Builds the requests that delete the elements `gone` from a set and add the elements `came`. To change a key's value,
 * list it in both `gone` and `came`.
 */
export function elementRequests(
  place: InTable | TableName,
  set: string,
  gone: readonly RawElement[],
  came: readonly RawElement[],
): NetlinkRequest[] {
  const requests = (type: number, flags: number, all: readonly RawElement[]) =>
    Array.from({ length: Math.ceil(all.length / MAX_ELEMENTS) }, (_, part) => {
      const builder = messageAbout(place).text(elements.set, set);
      builder.nest(elements.list, (list) => {
        for (const { key, value, isEnd } of all.slice(part * MAX_ELEMENTS, (part + 1) * MAX_ELEMENTS)) {
          list.nest(LIST_ELEMENT, (element) => {
            element.nest(elements.key, (data) => void data.attr(DATA_VALUE, key));
            if (isEnd) element.attr(elements.flags, INTERVAL_END);
            if (value && type === NEW_SET_ELEMENTS)
              element.nest(elements.data, (data) => void data.attr(DATA_VALUE, value));
          });
        }
      });
      return { type, flags, builder };
    });
  return [...requests(DELETE_SET_ELEMENTS, 0, gone), ...requests(NEW_SET_ELEMENTS, NLM_F_CREATE, came)];
}
