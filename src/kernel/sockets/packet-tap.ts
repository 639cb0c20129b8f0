/**
 * Packet capture with a classic BPF filter. A tap only copies packets, and is a plain socket: nothing of it outlives
 * the process.
 */
import { close } from "node:fs";
import { Mutex } from "../../base/async.ts";
import { errnoOf } from "../../base/errors.ts";
import * as libc from "../libc.ts";
import type { NetNs } from "../types.ts";

const AF_PACKET = 17;
const ETH_P_ALL = 3;
const PACKET_OUTGOING = 4;
const SO_ATTACH_FILTER = 26;
/** Enough for the headers of an IPv6 packet in an IPv6 tunnel. */
const SNAP_BYTES = 192;
/** Bounds a read while packets keep arriving. */
const MAX_PER_READ = 2_000;

const loads = { 1: 0x30, 2: 0x28, 4: 0x20 } as const;
const AND = 0x54;
const JUMP_IF_EQUAL = 0x15;
const RETURN = 0x06;

type Instruction = readonly [code: number, ifTrue: number, ifFalse: number, operand: number];
export type TapFilter = readonly Instruction[];

/** A big-endian field of a packet, and the value that it must have. */
export interface PacketField {
  readonly offset: number;
  readonly size: 1 | 2 | 4;
  readonly value: number;
}

/** Matches packets that have all of these fields. */
export const matchAll = (fields: readonly PacketField[]): TapFilter => [
  ...fields.flatMap(({ offset, size, value }): Instruction[] => [
    [loads[size], 0, 0, offset],
    [JUMP_IF_EQUAL, 1, 0, value],
    [RETURN, 0, 0, 0],
  ]),
  [RETURN, 0, 0, SNAP_BYTES],
];

/** Matches packets that have a 32-bit word with these masked bits at any of the offsets. */
export const matchWord = (offsets: readonly number[], value: number, mask: number): TapFilter => [
  // In ascending order, because a load beyond the packet's end rejects the packet.
  ...offsets
    .toSorted((a, b) => a - b)
    .flatMap((offset): Instruction[] => [
      [loads[4], 0, 0, offset],
      [AND, 0, 0, mask],
      [JUMP_IF_EQUAL, 0, 1, value],
      [RETURN, 0, 0, SNAP_BYTES],
    ]),
  [RETURN, 0, 0, 0],
];

export interface CapturedPacket {
  readonly data: Buffer;
  /** The device's index; 0 for a socket tap. */
  readonly link: number;
  readonly outgoing: boolean;
}

export interface PacketTap extends Disposable {
  /** Returns the packets captured since the last call. Never blocks. */
  read(): CapturedPacket[];
}

/**
 * Captures on all devices of a namespace, from the IP header on: inbound packets before netfilter, and outbound packets
 * after it. With a `protocol`, it captures only inbound packets, on the device that finally receives them.
 */
export function openDeviceTap(ns: NetNs, filter: TapFilter, protocol = ETH_P_ALL): PacketTap {
  // With protocol 0 the socket receives nothing until it is bound, and by then it has its filter.
  const fd = ns.run(() => libc.socket(AF_PACKET, libc.SOCK_DGRAM | libc.SOCK_NONBLOCK, 0));
  return tapOf(fd, () => {
    attachFilter(fd, filter);
    libc.bind(fd, linkAddress(protocol));
  });
}

/** A struct sockaddr_ll with the broadcast address. */
function linkAddress(protocol: number, link = 0): Buffer {
  const address = Buffer.alloc(20);
  address.writeUInt16LE(AF_PACKET, 0);
  address.writeUInt16BE(protocol, 2);
  address.writeInt32LE(link, 4);
  address.writeUInt8(6, 11);
  return address.fill(0xff, 12, 18);
}

export function broadcastFrame(ns: NetNs, link: number, protocol: number, payload: Buffer): void {
  const fd = ns.run(() => libc.socket(AF_PACKET, libc.SOCK_DGRAM | libc.SOCK_NONBLOCK, 0));
  tapOf(fd, () => libc.sendto(fd, payload, linkAddress(protocol, link)))[Symbol.dispose]();
}

/**
 * Captures the packets of one IP protocol that passed the namespace's input filters and NAT. IPv4 packets start with
 * the IP header, IPv6 packets after it.
 */
export function openSocketTap(ns: NetNs, family: 4 | 6, protocol: number, filter: TapFilter): PacketTap {
  const domain = family === 4 ? libc.AF_INET : libc.AF_INET6;
  const fd = ns.run(() => libc.socket(domain, libc.SOCK_RAW | libc.SOCK_NONBLOCK, protocol));
  return tapOf(fd, () => {
    attachFilter(fd, filter);
    // Discard what arrived before the filter.
    readAll(fd);
  });
}

export function attachFilter(fd: number, filter: TapFilter): void {
  const code = Buffer.alloc(filter.length * 8);
  for (const [index, [operation, ifTrue, ifFalse, operand]] of filter.entries()) {
    code.writeUInt16LE(operation, index * 8);
    code.writeUInt8(ifTrue, index * 8 + 2);
    code.writeUInt8(ifFalse, index * 8 + 3);
    code.writeUInt32LE(operand >>> 0, index * 8 + 4);
  }
  // struct sock_fprog
  const program = Buffer.alloc(16);
  program.writeUInt16LE(filter.length, 0);
  program.writeBigUInt64LE(libc.pointerTo(code), 8);
  libc.setsockoptBytes(fd, libc.SOL_SOCKET, SO_ATTACH_FILTER, program);
  // Keeps the buffer alive until the kernel has copied it.
  code.fill(0);
}

/** Closing a packet socket waits for an RCU grace period, so it happens on one pool thread at a time. */
const closing = new Mutex();

function tapOf(fd: number, prepare: () => void): PacketTap {
  let isOpen = true;
  const dispose = () => {
    if (isOpen) void closing.run(() => new Promise((resolve) => close(fd, resolve)));
    isOpen = false;
  };
  try {
    prepare();
  } catch (error) {
    dispose();
    throw error;
  }
  return { read: () => (isOpen ? readAll(fd) : []), [Symbol.dispose]: dispose };
}

function readAll(fd: number): CapturedPacket[] {
  const packets: CapturedPacket[] = [];
  const buffer = Buffer.alloc(SNAP_BYTES);
  const from = Buffer.alloc(32);
  for (let reads = 0; reads < MAX_PER_READ; reads++) {
    try {
      const data = Buffer.from(buffer.subarray(0, libc.recvfrom(fd, buffer, from)));
      const isDevice = from.readUInt16LE(0) === AF_PACKET;
      packets.push({
        data,
        link: isDevice ? from.readInt32LE(4) : 0,
        outgoing: isDevice && from.readUInt8(10) === PACKET_OUTGOING,
      });
    } catch (error) {
      if (errnoOf(error) === "EAGAIN") break;
      throw error;
    }
  }
  return packets;
}
