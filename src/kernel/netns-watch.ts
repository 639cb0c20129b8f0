/**
 * Detects changes to a network namespace cheaply. It polls queued rtnetlink notifications without blocking, and reads
 * the nftables generation ID, which every transaction increments.
 *
 * It does not subscribe to nftables notifications. One subscriber in any namespace makes the kernel build a message for
 * every element that any program on the machine adds, and hold them all until the commit, such as for a large blocklist.
 */
import { KernelError } from "./error.ts";
import * as libc from "./libc.ts";
import { MessageBuilder, messages, NLM_F_REQUEST, NLMSG_ERROR } from "./netlink/codec.ts";
import { closeNetfilter, NETLINK_NETFILTER, NETLINK_ROUTE } from "./netlink/socket.ts";
import type { NetNs } from "./types.ts";

/** The RTMGRP_… groups to subscribe to: links, neighbours, addresses and routes of both families, and IPv4 rules. */
const GROUPS = 0x1 | 0x4 | 0x10 | 0x40 | 0x80 | 0x100 | 0x400;
const RTM_NEWLINK = 16;
const RTM_DELADDR = 21;
const RTM_NEWROUTE = 24;
const RTM_DELROUTE = 25;
const RTM_NEWNEIGH = 28;
const RTM_DELNEIGH = 29;
const RTM_NEWRULE = 32;
const RTM_DELRULE = 33;
const RTPROT_KERNEL = 2;
const AF_BRIDGE = 7;
const NUD_PERMANENT = 0x80;
const NFT_MSG_GETGEN = (10 << 8) | 16;
/** Offsets in the response: the message type, the error number, and the value of the first attribute, NFTA_GEN_ID. */
const TYPE_AT = 4;
const ERROR_AT = 16;
const GENERATION_AT = 24;
/** The offset of the interface index in a link, address or neighbour notification. */
const INDEX_AT = 4;
const MSG_DONTWAIT = 0x40;
const EINTR = 4;
const EAGAIN = 11;
const ENOBUFS = 105;
/** The limit of datagrams per poll. A larger burst counts as a change regardless of its content. */
const MAX_DATAGRAMS = 256;

const noLinks: ReadonlySet<number> = new Set();
const scratch = Buffer.alloc(1 << 15);
/**
 * The request for the nftables generation ID. It is built once and sent without NLM_F_ACK, because every poll of every
 * namespace sends it. Its zeroed struct nfgenmsg means any family, version 0.
 */
const generationRequest = new MessageBuilder(Buffer.alloc(4)).finish(NFT_MSG_GETGEN, NLM_F_REQUEST, 0);

/** What has changed since the last poll. */
export interface Touched {
  /** Links, addresses, routes, rules, permanent neighbours and FDB entries. */
  readonly routing: boolean;
  readonly tables: boolean;
}

export interface Seen extends Touched {
  /** The indexes of links that changed, or whose addresses or entries did. "any" means that notifications were lost. */
  readonly links: ReadonlySet<number> | "any";
}

export interface KernelWatch extends Disposable {
  /** Readable while routing notifications are queued. */
  readonly fd: number;
  /** Whether nftables has changed since the last `poll` or `forget`. It does not consume the change. */
  hasTableChanges(): boolean;
  /** Returns the changes since the last `poll` or `forget`. Never blocks. */
  poll(): Seen;
  /** Discards the changes so far, which the caller made itself. */
  forget(): void;
  /** The nftables generation ID at the last `poll` or `forget`. */
  readonly generation: number;
  /**
   * A number that is constant while nftables is unchanged. It grows with every transaction, and with every device
   * change that `poll` has seen, because deleting a device deletes its chains. It does not consume pending changes.
   */
  stamp(): number;
}

export function openWatch(ns?: NetNs): KernelWatch {
  return ns ? ns.run(() => new Watcher()) : new Watcher();
}

class Watcher implements KernelWatch {
  readonly fd: number;
  readonly #tables: number;
  #generation: number;
  #routingChanges = 0;

  constructor() {
    this.fd = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW, NETLINK_ROUTE);
    libc.bind(this.fd, libc.sockaddrNl(GROUPS), "bind netlink");
    this.#tables = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW, NETLINK_NETFILTER);
    this.#generation = this.#readGeneration();
  }

  hasTableChanges(): boolean {
    return this.#readGeneration() !== this.#generation;
  }

  poll(): Seen {
    const links = this.#drain();
    const routing = links !== undefined;
    if (routing) this.#routingChanges++;
    const generation = this.#readGeneration();
    const tables = generation !== this.#generation;
    this.#generation = generation;
    return { routing, tables, links: links ?? noLinks };
  }

  forget(): void {
    this.poll();
  }

  get generation(): number {
    return this.#generation;
  }

  stamp(): number {
    return this.#readGeneration() + this.#routingChanges;
  }

  /** Reads the queued notifications. Returns undefined if nothing has changed. */
  #drain(): Seen["links"] | undefined {
    let touched: Set<number> | "any" | undefined;
    for (let i = 0; i < MAX_DATAGRAMS; i++) {
      const length = libc.rawStream.recv(this.fd, scratch, scratch.length, MSG_DONTWAIT);
      if (length < 0) {
        const errno = libc.errno();
        // The common case: every poll ends here, and throwing an error would cost more than the poll itself.
        if (errno === EAGAIN) return touched;
        // Notifications overflowed the socket's buffer.
        if (errno === ENOBUFS) touched = "any";
        else if (errno !== EINTR) throw new KernelError(errno, "recv");
        continue;
      }
      for (const { type, body } of messages(scratch.subarray(0, length))) {
        if (touched === "any" || !matters(type, body)) continue;
        touched ??= new Set();
        if (isOfLink(type)) touched.add(body.readInt32LE(INDEX_AT));
      }
    }
    return "any";
  }

  #readGeneration(): number {
    libc.send(this.#tables, generationRequest);
    // The response is queued before send returns.
    libc.recv(this.#tables, scratch, MSG_DONTWAIT);
    if (scratch.readUInt16LE(TYPE_AT) === NLMSG_ERROR)
      throw new KernelError(-scratch.readInt32LE(ERROR_AT), "generation");
    return scratch.readUInt32BE(GENERATION_AT);
  }

  [Symbol.dispose](): void {
    libc.close(this.fd);
    closeNetfilter(this.#tables);
  }
}

const isOfLink = (type: number): boolean => type <= RTM_DELADDR || type === RTM_NEWNEIGH || type === RTM_DELNEIGH;

/** Whether a notification is about configured state, as opposed to state that the kernel learned or derived. */
function matters(type: number, body: Buffer): boolean {
  if (type >= RTM_NEWLINK && type <= RTM_DELADDR) return true;
  if (type === RTM_NEWROUTE || type === RTM_DELROUTE) return body.length > 5 && body[5] !== RTPROT_KERNEL;
  if (type === RTM_NEWRULE || type === RTM_DELRULE) return true;
  if (type !== RTM_NEWNEIGH && type !== RTM_DELNEIGH) return false;
  if (body.length < 12) return false;
  const permanent = (body.readUInt16LE(8) & NUD_PERMANENT) !== 0;
  // The deletion of a permanent neighbour is reported with the state NUD_FAILED.
  return permanent || (type === RTM_DELNEIGH && body[0] !== AF_BRIDGE);
}
