/** Sends packets: piggybacks queued broadcasts on messages and encodes the result. */

import { ENCRYPTION_OVERHEAD } from "./crypto.ts";
import { messageType } from "./messages.ts";
import { COMPOUND_HEAD, COMPOUND_PART, encodeCompounds, encodePacket, packetCapacity } from "./packet.ts";
import type { TransmitQueue } from "./queue.ts";
import type { KnownMember } from "./state.ts";
import type { Delegate, MemberlistOptions } from "./types.ts";

/** From this version on a node verifies checksums. */
const CHECKSUM_VERSION = 5;

export class Outbox {
  readonly #options: MemberlistOptions;
  readonly #queue: TransmitQueue;
  readonly #delegate: Delegate;
  #closed = false;

  constructor(options: MemberlistOptions, queue: TransmitQueue, delegate: Delegate) {
    this.#options = options;
    this.#queue = queue;
    this.#delegate = delegate;
  }

  close(): void {
    this.#closed = true;
  }

  send(to: KnownMember, messages: readonly Uint8Array[]): void {
    this.sendTo(to.address, to.port, messages, (to.vsn[1] ?? 0) >= CHECKSUM_VERSION);
  }

  sendTo(address: string, port: number, messages: readonly Uint8Array[], checksum = false): void {
    if (this.#closed) return;
    const { transport, keyring } = this.#options;
    const [first] = messages;
    if (!first) return;
    const packets = messages.length === 1 ? [first] : encodeCompounds(messages);
    for (const packet of packets) transport.send(address, port, encodePacket(keyring, packet, checksum));
  }

  /** Sends a message and fills the remaining space with queued broadcasts. */
  sendAlong(address: string, port: number, message: Buffer): void {
    const space =
      this.#options.config.packetBytes - message.length - COMPOUND_HEAD - COMPOUND_PART - ENCRYPTION_OVERHEAD;
    this.sendTo(address, port, [message, ...this.#broadcasts(space)]);
  }

  /** Sends a packet of queued broadcasts. Returns false if there are none. */
  gossip(to: KnownMember): boolean {
    const messages = this.#broadcasts(packetCapacity(this.#options.config.packetBytes));
    if (messages.length === 0) return false;
    this.send(to, messages);
    return true;
  }

  /** Takes queued broadcasts up to a byte limit: membership first, then the delegate's. */
  #broadcasts(space: number): Uint8Array[] {
    const own = this.#queue.take(COMPOUND_PART, space);
    const left = own.reduce((rest, message) => rest - message.length - COMPOUND_PART, space);
    if (left <= COMPOUND_PART + 1) return own;
    return [...own, ...this.#delegate.broadcasts(COMPOUND_PART + 1, left).map(userMessage)];
  }
}

export function userMessage(payload: Uint8Array): Buffer {
  return Buffer.concat([Uint8Array.of(messageType.user), payload]);
}
