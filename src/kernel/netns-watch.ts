/**
 * Tells cheaply whether somebody changed a namespace: rtnetlink's own notifications, collected by the kernel and looked
 * at now and then without waiting, and the generation number of nftables, which grows with every transaction.
 */
import { KernelError } from "./error.ts";
import * as libc from "./libc.ts";
import { MessageBuilder, messages, NLM_F_REQUEST, NLMSG_ERROR } from "./netlink/codec.ts";
import { closeNetfilter, NETLINK_NETFILTER, NETLINK_ROUTE } from "./netlink/socket.ts";
import type { NetNs } from "./types.ts";

/** RTMGRP_…: links, neighbours, addresses and routes of both families, rules of IPv4. */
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
/** In the answer: its type; the number of an error; the first attribute's value, NFTA_GEN_ID. */
const [TYPE_AT, ERROR_AT, GENERATION_AT] = [4, 16, 24];
/** In what is told of a link, an address or a neighbour. */
const INDEX_AT = 4;
const MSG_DONTWAIT = 0x40;
const EINTR = 4;
const EAGAIN = 11;
const ENOBUFS = 105;
/** So many datagrams are read in one look; a storm is a change whatever it says. */
const MOST_READ = 256;

const noLinks: ReadonlySet<number> = new Set();
const scratch = Buffer.alloc(1 << 15);
/** Made once, and without an acknowledgement: each look at each namespace sends it. struct nfgenmsg: any family, version 0. */
const askGeneration = new MessageBuilder(Buffer.alloc(4)).finish(NFT_MSG_GETGEN, NLM_F_REQUEST, 0);

/** What somebody touched since the last look. */
export interface Touched {
  /** Links, addresses, routes, rules, permanent neighbours and forwarding entries. */
  readonly routing: boolean;
  readonly tables: boolean;
}

export interface Seen extends Touched {
  /** Indexes of the links that were touched, or whose addresses or entries were. "any": more happened than was told. */
  readonly links: ReadonlySet<number> | "any";
}

export interface KernelWatch extends Disposable {
  /** What was touched since the last look or `forget`. Never waits. */
  look(): Seen;
  /** What was touched up to now was our own doing. */
  forget(): void;
  /** How often nftables had been changed at the last look or `forget`. */
  readonly generation: number;
  /**
   * The same number as long as nftables are the same: it grows with every transaction, and with changes of devices that a look has
   * seen, since a device takes its chains with it. No look: the next one still tells.
   */
  stamp(): number;
}

export function openWatch(ns?: NetNs): KernelWatch {
  return ns ? ns.run(() => new Watcher()) : new Watcher();
}

class Watcher implements KernelWatch {
  readonly #fd: number;
  readonly #tables: number;
  #generation: number;
  #routingChanges = 0;

  constructor() {
    this.#fd = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW, NETLINK_ROUTE);
    libc.bind(this.#fd, libc.sockaddrNl(GROUPS), "bind netlink");
    this.#tables = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW, NETLINK_NETFILTER);
    this.#generation = this.#readGeneration();
  }

  look(): Seen {
    const links = this.#drain();
    const routing = links !== undefined;
    if (routing) this.#routingChanges++;
    const generation = this.#readGeneration();
    const tables = generation !== this.#generation;
    this.#generation = generation;
    return { routing, tables, links: links ?? noLinks };
  }

  forget(): void {
    this.look();
  }

  get generation(): number {
    return this.#generation;
  }

  stamp(): number {
    return this.#readGeneration() + this.#routingChanges;
  }

  /** Undefined where nothing was touched. */
  #drain(): Seen["links"] | undefined {
    let touched: Set<number> | "any" | undefined;
    for (let i = 0; i < MOST_READ; i++) {
      const length = libc.rawStream.recv(this.#fd, scratch, scratch.length, MSG_DONTWAIT);
      if (length < 0) {
        const errno = libc.errno();
        // Mostly there is nothing to read: each look at each namespace ends here, and an error would cost more than the look.
        if (errno === EAGAIN) return touched;
        // There was more than the kernel keeps.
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
    libc.send(this.#tables, askGeneration);
    // The answer is there when the request returns.
    libc.recv(this.#tables, scratch, MSG_DONTWAIT);
    if (scratch.readUInt16LE(TYPE_AT) === NLMSG_ERROR)
      throw new KernelError(-scratch.readInt32LE(ERROR_AT), "generation");
    return scratch.readUInt32BE(GENERATION_AT);
  }

  [Symbol.dispose](): void {
    libc.close(this.#fd);
    closeNetfilter(this.#tables);
  }
}

const isOfLink = (type: number): boolean => type <= RTM_DELADDR || type === RTM_NEWNEIGH || type === RTM_DELNEIGH;

/** Whether a notification is about something that is set, rather than learned or noticed by the kernel itself. */
function matters(type: number, body: Buffer): boolean {
  if (type >= RTM_NEWLINK && type <= RTM_DELADDR) return true;
  if (type === RTM_NEWROUTE || type === RTM_DELROUTE) return body.length > 5 && body[5] !== RTPROT_KERNEL;
  if (type === RTM_NEWRULE || type === RTM_DELRULE) return true;
  if (type !== RTM_NEWNEIGH && type !== RTM_DELNEIGH) return false;
  if (body.length < 12) return false;
  const permanent = (body.readUInt16LE(8) & NUD_PERMANENT) !== 0;
  // A permanent neighbour that is deleted is announced as failed.
  return permanent || (type === RTM_DELNEIGH && body[0] !== AF_BRIDGE);
}
