/** A netlink socket with requests, dumps, batches and extended ACK error messages. */
import { close } from "node:fs";
import { errnoOf } from "../../base/errors.ts";
import { KernelError } from "../error.ts";
import * as libc from "../libc.ts";
import {
  attributes,
  type MessageBuilder,
  type NetlinkMessage,
  messages,
  NLM_F_ACK,
  NLM_F_DUMP,
  NLM_F_DUMP_INTR,
  NLM_F_REQUEST,
  NLMSG_DONE,
  NLMSG_ERROR,
  textAttribute,
} from "./codec.ts";

export const NETLINK_ROUTE = 0;
export const NETLINK_XFRM = 6;
export const NETLINK_NETFILTER = 12;
export const NETLINK_GENERIC = 16;

const SOL_NETLINK = 270;
const NETLINK_CAP_ACK = 10;
const NETLINK_EXT_ACK = 11;
const NETLINK_GET_STRICT_CHK = 12;
const SO_RCVTIMEO = 20;
/** SO_SNDBUF and SO_RCVBUF, and their variants that exceed the sysctls' limits. */
const bufferOptions = { send: { plain: 7, forced: 32 }, receive: { plain: 8, forced: 33 } };
const NLMSGERR_ATTR_MSG = 1;
const NLM_F_CAPPED = 0x100;
const NLM_F_ACK_TLVS = 0x200;
const MSG_TRUNC = 0x20;

const RESPONSE_TIMEOUT_S = 5;
/** Large enough for the acknowledgements of a whole batch. */
const RECEIVE_BUFFER = 1 << 20;
/** The size limit of a transaction, which is one datagram. The memory is not preallocated. */
const SEND_BUFFER = 1 << 26;

/** After this many interrupted attempts (NLM_F_DUMP_INTR), a dump is returned as it is. */
const DUMP_ATTEMPTS = 10;

/** The maximum size of one datagram of a dump. */
const DUMP_PART = 1 << 15;

/** All sockets share this buffer, because synchronous reads copy the data out. */
const scratch = Buffer.alloc(1 << 18);

/**
 * Sets the size of a socket's buffer. In a user namespace the size cannot be forced, and `net.core.rmem_max` or
 * `wmem_max` limits it.
 */
export function setBuffer(fd: number, direction: keyof typeof bufferOptions, bytes: number): void {
  try {
    libc.setsockopt(fd, libc.SOL_SOCKET, bufferOptions[direction].forced, bytes);
  } catch (error) {
    if (errnoOf(error) !== "EPERM") throw error;
    libc.setsockopt(fd, libc.SOL_SOCKET, bufferOptions[direction].plain, bytes);
  }
}

export interface NetlinkRequest {
  readonly type: number;
  readonly flags: number;
  readonly builder: MessageBuilder;
}

export type DumpFilter = (message: NetlinkMessage) => boolean;

/** The socket belongs to the network namespace of the thread that creates it. */
export class NetlinkSocket implements Disposable {
  #fd: number;
  readonly #protocol: number;
  #seq = 0;

  constructor(protocol: number) {
    this.#protocol = protocol;
    this.#fd = libc.socket(libc.AF_NETLINK, libc.SOCK_RAW, protocol);
    // The response is normally queued before send returns. The timeout keeps a lost one from blocking the process
    // indefinitely.
    libc.setTimeoutOption(this.#fd, libc.SOL_SOCKET, SO_RCVTIMEO, RESPONSE_TIMEOUT_S);
    if (protocol === NETLINK_NETFILTER) makeRoomForBatches(this.#fd);
    else setBuffer(this.#fd, "receive", RECEIVE_BUFFER);
    // Without CAP_ACK, an error would echo the whole request before the extended ACK.
    libc.setsockopt(this.#fd, SOL_NETLINK, NETLINK_CAP_ACK, 1);
    libc.setsockopt(this.#fd, SOL_NETLINK, NETLINK_EXT_ACK, 1);
    if (protocol === NETLINK_ROUTE) libc.setsockopt(this.#fd, SOL_NETLINK, NETLINK_GET_STRICT_CHK, 1);
  }

  /** Sends a request and returns the messages that precede the acknowledgement. */
  request(operation: string, type: number, flags: number, builder: MessageBuilder): NetlinkMessage[] {
    const seq = this.#next();
    libc.send(this.#fd, builder.finish(type, NLM_F_REQUEST | NLM_F_ACK | flags, seq));
    return this.#collect(operation, seq).messages;
  }

  /** Like `request`, but sends on a pool thread, for requests that block in the kernel. */
  async requestAsync(operation: string, type: number, flags: number, builder: MessageBuilder): Promise<void> {
    const seq = this.#next();
    await libc.sendAsync(this.#fd, builder.finish(type, NLM_F_REQUEST | NLM_F_ACK | flags, seq));
    this.#collect(operation, seq);
  }

  /** Sends many requests in one system call and returns each one's error, or undefined. */
  batch(operation: string, requests: readonly NetlinkRequest[]): (KernelError | undefined)[] {
    const start = this.#seq + 1;
    const parts = requests.map(({ type, flags, builder }) =>
      builder.finish(type, NLM_F_REQUEST | NLM_F_ACK | flags, this.#next()),
    );
    libc.send(this.#fd, Buffer.concat(parts));
    return requests.map((_, index) => {
      try {
        this.#collect(operation, start + index);
        return undefined;
      } catch (error) {
        if (error instanceof KernelError) return error;
        throw error;
      }
    });
  }

  /** Sends an atomic nftables transaction: the requests, between the batch's begin and end messages. */
  transaction(
    operation: string,
    begin: NetlinkRequest,
    requests: readonly NetlinkRequest[],
    end: NetlinkRequest,
  ): void {
    const finish = ({ type, flags, builder }: NetlinkRequest, more: number) =>
      builder.finish(type, NLM_F_REQUEST | flags | more, this.#next());
    const first = finish(begin, 0);
    const began = this.#seq;
    // Only the last request needs an ACK, because errors are always reported.
    const parts = requests.map((request, index) => finish(request, index === requests.length - 1 ? NLM_F_ACK : 0));
    const last = this.#seq;
    libc.send(this.#fd, Buffer.concat([first, ...parts, finish(end, 0)]));
    let problem: KernelError | undefined;
    for (let seq = began; seq !== last;) {
      const message = this.#pending.shift() ?? this.#receive(operation);
      if (message?.type !== NLMSG_ERROR || (message.seq - began) >>> 0 > (last - began) >>> 0) continue;
      const errno = -message.body.readInt32LE();
      if (errno !== 0) problem ??= new KernelError(errno, operation, explanation(message));
      // An error for the begin message applies to the whole batch, and no further response may follow.
      if (errno !== 0 && message.seq === began) break;
      seq = message.seq;
    }
    if (problem) throw problem;
  }

  /** Dumps all objects, or those that pass `wanted`. Restarts if a concurrent change interrupts the dump. */
  dump(operation: string, type: number, builder: MessageBuilder, wanted?: DumpFilter): NetlinkMessage[] {
    for (let attempt = 1; ; attempt++) {
      const seq = this.#next();
      libc.send(this.#fd, builder.finish(type, NLM_F_REQUEST | NLM_F_DUMP, seq));
      const result = this.#collect(operation, seq, wanted);
      if (!result.interrupted || attempt === DUMP_ATTEMPTS) return result.messages;
    }
  }

  /**
   * Runs a slow dump on a pool thread, without restarting it, and keeps only the messages that pass `wanted`. The
   * socket must not be used until it settles.
   */
  async search(
    operation: string,
    type: number,
    builder: MessageBuilder,
    wanted: DumpFilter,
  ): Promise<NetlinkMessage[]> {
    const seq = this.#next();
    await libc.sendAsync(this.#fd, builder.finish(type, NLM_F_REQUEST | NLM_F_DUMP, seq));
    const buffer = Buffer.allocUnsafe(DUMP_PART);
    const found: NetlinkMessage[] = [];
    for (;;) {
      const length = await libc.recvAsync(this.#fd, buffer, MSG_TRUNC);
      if (length > buffer.length) throw new KernelError("EMSGSIZE", operation);
      for (const message of messages(buffer.subarray(0, length))) {
        if (message.seq !== seq) continue;
        if (isEnd(operation, message)) return found;
        if (wanted(message)) found.push({ ...message, body: Buffer.from(message.body) });
      }
    }
  }

  #pending: NetlinkMessage[] = [];

  /** Reads the whole response to `seq`. Responses to later requests of a batch stay queued. */
  #collect(operation: string, seq: number, wanted?: DumpFilter): { messages: NetlinkMessage[]; interrupted: boolean } {
    const found: NetlinkMessage[] = [];
    let interrupted = false;
    for (;;) {
      const message = this.#pending.shift() ?? this.#receive(operation);
      if (!message || message.seq !== seq) continue;
      if (message.flags & NLM_F_DUMP_INTR) interrupted = true;
      if (isEnd(operation, message)) return { messages: found, interrupted };
      if (!wanted || wanted(message)) found.push(message);
    }
  }

  #receive(operation: string): NetlinkMessage | undefined {
    const length = this.#read(operation);
    if (length > scratch.length) throw new KernelError("EMSGSIZE", operation);
    this.#pending.push(...messages(Buffer.from(scratch.subarray(0, length))));
    return this.#pending.shift();
  }

  #read(operation: string): number {
    try {
      return libc.recv(this.#fd, scratch, MSG_TRUNC);
    } catch (error) {
      const code = errnoOf(error) ?? "EIO";
      throw new KernelError(code === "EAGAIN" ? "ETIMEDOUT" : code, operation, "no response from the kernel");
    }
  }

  #next(): number {
    this.#seq = (this.#seq + 1) >>> 0;
    return this.#seq;
  }

  [Symbol.dispose](): void {
    if (this.#fd < 0) return;
    if (this.#protocol === NETLINK_NETFILTER) closeNetfilter(this.#fd);
    else libc.close(this.#fd);
    this.#fd = -1;
  }
}

/**
 * Closes on a pool thread, because the kernel first completes all pending nftables deletions, from any socket. That
 * waits for an RCU grace period of tens of milliseconds.
 */
export function closeNetfilter(fd: number): void {
  close(fd, () => {});
}

/** Whether this message terminates a response. Throws if it reports an error. */
function isEnd(operation: string, message: NetlinkMessage): boolean {
  if (message.type !== NLMSG_ERROR && message.type !== NLMSG_DONE) return false;
  const errno = message.body.length >= 4 ? -message.body.readInt32LE() : 0;
  if (errno !== 0) throw new KernelError(errno, operation, explanation(message));
  return true;
}

/** The text of the extended acknowledgement. */
function explanation({ type, flags, body }: NetlinkMessage): string {
  if (!(flags & NLM_F_ACK_TLVS) && type === NLMSG_ERROR) return "";
  // The payload is the errno and, for errors, the rejected request's header, with its body unless capped.
  let at = 4;
  if (type === NLMSG_ERROR) at += flags & NLM_F_CAPPED ? 16 : body.readUInt32LE(4);
  return textAttribute(attributes(body, at), NLMSGERR_ATTR_MSG) ?? "";
}

/** Sizes a netfilter socket's buffers for the largest transaction. */
export function makeRoomForBatches(fd: number): void {
  setBuffer(fd, "receive", RECEIVE_BUFFER);
  setBuffer(fd, "send", SEND_BUFFER);
}
