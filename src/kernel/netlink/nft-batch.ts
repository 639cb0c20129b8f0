/**
 * Updates nftables with raw netlink messages. For each script libnftables reads all chains and sets and zeroes
 * megabytes, which takes 0.5 to 4 ms. That would be paid for every client container of a service whenever one of its
 * tasks starts or stops.
 */
import { memoize } from "../../base/collections/memo.ts";
import { toBytes } from "../sockets/inet.ts";
import type { AddressElement, AddressesChange, IntervalsChange, TableChange } from "../types.ts";
import { randomDnatRequests } from "./nft-dnat.ts";
import { batchBounds, elementRequests, type RawElement } from "./nft-messages.ts";
import type { NetlinkRequest, NetlinkSocket } from "./socket.ts";

/** Applies the changes in one atomic transaction. */
export function changeTables(socket: NetlinkSocket, changes: readonly TableChange[]): void {
  socket.transaction("change tables", batchBounds.begin, requestsOf(changes), batchBounds.end);
}

/** Memoized, because every container of a network gets the same changes. */
const requestsOf = memoize((changes: readonly TableChange[]) =>
  changes.flatMap((change) => {
    if ("intervalsOf" in change) return intervalRequests(change);
    return "chain" in change ? randomDnatRequests(change) : addressRequests(change);
  }),
);

const rawOf = ({ key, value }: AddressElement): RawElement => ({
  key: toBytes(key),
  value: value === undefined ? undefined : toBytes(value),
});

const addressRequests = (change: AddressesChange): NetlinkRequest[] =>
  elementRequests(change, change.set, change.gone.map(rawOf), change.came.map(rawOf));

const boundsOf = ([start, end]: IntervalsChange["came"][number]): RawElement[] => [
  { key: toBytes(start), value: undefined },
  { key: toBytes(end), value: undefined, isEnd: true },
];

const intervalRequests = ({ intervalsOf, set, gone, came }: IntervalsChange): NetlinkRequest[] =>
  elementRequests(intervalsOf, set, gone.flatMap(boundsOf), came.flatMap(boundsOf));
