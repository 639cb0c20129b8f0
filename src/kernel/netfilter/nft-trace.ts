/** Receives the events of nftables tracing, as `nft monitor trace` does. A rule selects packets with `meta nftrace set 1`. */
import { errnoOf } from "../../base/errors.ts";
import * as libc from "../libc.ts";
import { attributes, messages, nested, type NetlinkAttributes, textAttribute } from "../netlink/codec.ts";
import { closeNetfilter, NETLINK_NETFILTER, setBuffer } from "../netlink/socket.ts";
import type { NetNs } from "../types.ts";

const NFNLGRP_NFTRACE = 9;
const NFT_MSG_TRACE = (10 << 8) | 17;
/** The kernel drops the events that do not fit. The memory is not preallocated. */
const RECEIVE_BUFFER = 1 << 23;
const MAX_PER_READ = 20_000;
const traceAttributes = {
  table: 1,
  chain: 2,
  handle: 3,
  verdict: 5,
  id: 6,
  network: 8,
  transport: 9,
  oif: 12,
  policy: 16,
};
const NFTA_VERDICT_CODE = 1;
const NFT_CONTINUE = -1;
const families: Readonly<Record<number, string>> = {
  1: "inet",
  2: "ip",
  3: "arp",
  5: "netdev",
  7: "bridge",
  10: "ip6",
};

/** A traced packet that matched a rule or reached the end of a chain. */
export interface NftTraceEvent {
  /** The same for all events of one packet. */
  readonly id: number;
  readonly family: string;
  readonly table: string;
  readonly chain: string;
  /** The handle of the rule that matched, or 0 for the chain's policy. */
  readonly handle: number;
  /** Whether the packet was dropped or rejected. */
  readonly isDrop: boolean;
  /** A rule matched that has no verdict. */
  readonly continues: boolean;
  /** The index of the outgoing device, in a base chain's first event; otherwise 0. */
  readonly oif: number;
  /** The IP header and up to 20 bytes after it. */
  readonly headers: Buffer;
}

export interface NftTrace extends Disposable {
  /** Returns the events since the last call. Never blocks. */
  read(): NftTraceEvent[];
}

export function openNftTrace(ns: NetNs): NftTrace {
  using scope = new DisposableStack();
  const fd = ns.run(() => libc.socket(libc.AF_NETLINK, libc.SOCK_RAW | libc.SOCK_NONBLOCK, NETLINK_NETFILTER));
  scope.defer(() => closeNetfilter(fd));
  setBuffer(fd, "receive", RECEIVE_BUFFER);
  libc.bind(fd, libc.sockaddrNl(1 << (NFNLGRP_NFTRACE - 1)));
  /** The headers of each packet, by trace ID. The kernel sends them only with the first event in each base chain. */
  const headers = new Map<number, Buffer>();

  function eventOf(family: number, attrs: NetlinkAttributes): NftTraceEvent {
    const id = attrs.get(traceAttributes.id)?.readUInt32BE() ?? 0;
    const network = attrs.get(traceAttributes.network);
    const transport = attrs.get(traceAttributes.transport);
    if (network) headers.set(id, Buffer.concat(transport ? [network, transport] : [network]));
    const code = (
      attrs.get(traceAttributes.policy) ?? nested(attrs, traceAttributes.verdict).get(NFTA_VERDICT_CODE)
    )?.readInt32BE();
    const handle = Number(attrs.get(traceAttributes.handle)?.readBigUInt64BE() ?? 0n);
    return {
      id,
      family: families[family] ?? String(family),
      table: textAttribute(attrs, traceAttributes.table) ?? "",
      chain: textAttribute(attrs, traceAttributes.chain) ?? "",
      handle,
      continues: handle !== 0 && code === NFT_CONTINUE,
      oif: attrs.get(traceAttributes.oif)?.readUInt32BE() ?? 0,
      isDrop: code === 0,
      headers: headers.get(id) ?? Buffer.alloc(0),
    };
  }

  const resources = scope.move();
  return {
    read() {
      const events: NftTraceEvent[] = [];
      const buffer: Buffer = Buffer.alloc(1 << 13);
      for (let reads = 0; reads < MAX_PER_READ; reads++) {
        try {
          for (const { type, body } of messages(buffer.subarray(0, libc.recv(fd, buffer))))
            if (type === NFT_MSG_TRACE) events.push(eventOf(body[0] ?? 0, attributes(body, 4)));
        } catch (error) {
          if (errnoOf(error) === "EAGAIN") break;
          if (errnoOf(error) !== "ENOBUFS") throw error;
        }
      }
      return events;
    },
    [Symbol.dispose]: () => resources.dispose(),
  };
}
