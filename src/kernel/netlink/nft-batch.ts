/**
 * Changes of nftables by the kernel's own messages. libnftables, which can write anything, reads all chains and sets and clears
 * megabytes for each script: 0.5 to 4 ms, for every container that calls a service, whenever one of its tasks comes or goes.
 */
import { memoize } from "../../base/collections/memo.ts";
import { toBytes } from "../sockets/inet.ts";
import type { AddressElement, AddressesChange, TableChange } from "../types.ts";
import { randomDnatRequests } from "./nft-dnat.ts";
import { batchBounds, elementRequests, type RawElement } from "./nft-messages.ts";
import type { NetlinkRequest, NetlinkSocket } from "./socket.ts";

/** All at once, or none. */
export function changeTables(socket: NetlinkSocket, changes: readonly TableChange[]): void {
  socket.transaction("change tables", batchBounds.begin, requestsOf(changes), batchBounds.end);
}

/** The same go to each container of a network. */
const requestsOf = memoize((changes: readonly TableChange[]) =>
  changes.flatMap((change) => ("chain" in change ? randomDnatRequests(change) : addressRequests(change))),
);

const rawOf = ({ key, value }: AddressElement): RawElement => ({
  key: toBytes(key),
  value: value === undefined ? undefined : toBytes(value),
});

const addressRequests = (change: AddressesChange): NetlinkRequest[] =>
  elementRequests(change, change.set, change.gone.map(rawOf), change.came.map(rawOf));
