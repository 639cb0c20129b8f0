/**
 * Reads the counters that rules fill, over raw netlink. libnftables would parse and print the whole table for each
 * read.
 */
import { errnoOf } from "../../base/errors.ts";
import type { CountedElement, TableName } from "../types.ts";
import { attributeList, attributes, type NetlinkAttributes, nested, u32 } from "./codec.ts";
import { batchBounds, DATA_VALUE, elementRequests, messageAbout, NFTABLES } from "./nft-messages.ts";
import type { NetlinkSocket } from "./socket.ts";

const GET_SET_ELEMENTS = (NFTABLES << 8) | 13;
const GET_AND_RESET_OBJECT = (NFTABLES << 8) | 21;

const elements = { set: 2, list: 3, key: 1, expression: 7 } as const;
const objects = { name: 2, type: 3, data: 4 } as const;
const OBJECT_COUNTER = 1;
const EXPRESSION_DATA = 2;
const COUNTER_PACKETS = 2;

const packetsOf = (counter: NetlinkAttributes): number => Number(counter.get(COUNTER_PACKETS)?.readBigUInt64BE() ?? 0n);

export function* countedElements(socket: NetlinkSocket, table: TableName, set: string): Generator<CountedElement[]> {
  const request = messageAbout(table).text(elements.set, set);
  for (const { body } of socket.dump("list set elements", GET_SET_ELEMENTS, request)) {
    yield attributeList(attributes(body, 4).get(elements.list) ?? Buffer.alloc(0)).flatMap(([, bytes]) => {
      const element = attributes(bytes);
      const key = nested(element, elements.key).get(DATA_VALUE);
      return key ? { key, packets: packetsOf(nested(nested(element, elements.expression), EXPRESSION_DATA)) } : [];
    });
  }
}

export function deleteElements(socket: NetlinkSocket, table: TableName, set: string, keys: readonly Buffer[]): void {
  const gone = keys.map((key) => ({ key, value: undefined }));
  socket.transaction("delete set elements", batchBounds.begin, elementRequests(table, set, gone, []), batchBounds.end);
}

export function takeCounter(socket: NetlinkSocket, table: TableName, name: string): number | undefined {
  const request = messageAbout(table).text(objects.name, name).attr(objects.type, u32(OBJECT_COUNTER).swap32());
  try {
    const [response] = socket.request("reset counter", GET_AND_RESET_OBJECT, 0, request);
    return response && packetsOf(nested(attributes(response.body, 4), objects.data));
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return undefined;
    throw error;
  }
}
