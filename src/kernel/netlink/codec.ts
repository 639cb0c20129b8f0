/**
 * The netlink wire format: 16-byte headers, and attributes (length, type, value) padded to 4 bytes. It uses host byte
 * order, which is little-endian on all supported architectures.
 */

export const NLMSG_ERROR = 2;
export const NLMSG_DONE = 3;

export const NLM_F_REQUEST = 0x1;
export const NLM_F_ACK = 0x4;
export const NLM_F_DUMP_INTR = 0x10;
export const NLM_F_REPLACE = 0x100;
export const NLM_F_EXCL = 0x200;
export const NLM_F_DUMP = 0x300;
export const NLM_F_CREATE = 0x400;

const NLA_F_NESTED = 0x8000;
const NLA_TYPE_MASK = 0x3fff;
const HEADER = 16;

const align = (length: number) => (length + 3) & ~3;

/** Builds one message: the family's fixed header first, then attributes. */
export class MessageBuilder {
  #buffer: Buffer;
  #length = HEADER;

  constructor(fixed: Buffer, capacity = 512) {
    this.#buffer = Buffer.alloc(Math.max(capacity, HEADER + fixed.length));
    this.raw(fixed);
  }

  #reserve(size: number): void {
    if (this.#length + size <= this.#buffer.length) return;
    const larger = Buffer.alloc(Math.max(this.#buffer.length * 2, this.#length + size));
    this.#buffer.copy(larger);
    this.#buffer = larger;
  }

  /** Appends raw bytes and padding. */
  raw(bytes: Buffer): this {
    const size = align(bytes.length);
    this.#reserve(size);
    this.#buffer.set(bytes, this.#length);
    this.#length += size;
    return this;
  }

  attr(type: number, value: Buffer): this {
    this.#reserve(4 + align(value.length));
    this.#buffer.writeUInt16LE(4 + value.length, this.#length);
    this.#buffer.writeUInt16LE(type, this.#length + 2);
    this.#length += 4;
    return this.raw(value);
  }

  u8(type: number, value: number): this {
    return this.attr(type, Buffer.from([value]));
  }

  u16(type: number, value: number): this {
    return this.attr(type, u16(value));
  }

  /** A 16-bit attribute in network byte order. */
  be16(type: number, value: number): this {
    return this.attr(type, Buffer.from([value >> 8, value & 0xff]));
  }

  u32(type: number, value: number): this {
    return this.attr(type, u32(value));
  }

  /** A NUL-terminated string attribute. */
  text(type: number, value: string): this {
    return this.attr(type, Buffer.from(`${value}\0`));
  }

  nest(type: number, fill: (nested: this) => void): this {
    const start = this.#length;
    this.#reserve(4);
    this.#buffer.writeUInt16LE(type | NLA_F_NESTED, start + 2);
    this.#length += 4;
    fill(this);
    this.#buffer.writeUInt16LE(this.#length - start, start);
    return this;
  }

  /** Fills in the header and returns the message. */
  finish(type: number, flags: number, seq: number): Buffer {
    const message = this.#buffer.subarray(0, this.#length);
    message.writeUInt32LE(this.#length, 0);
    message.writeUInt16LE(type, 4);
    message.writeUInt16LE(flags, 6);
    message.writeUInt32LE(seq, 8);
    message.writeUInt32LE(0, 12);
    return message;
  }
}

export function u16(value: number): Buffer {
  const bytes = Buffer.alloc(2);
  bytes.writeUInt16LE(value);
  return bytes;
}

export function u32(value: number): Buffer {
  const bytes = Buffer.alloc(4);
  bytes.writeUInt32LE(value >>> 0);
  return bytes;
}

export interface NetlinkMessage {
  readonly type: number;
  readonly flags: number;
  readonly seq: number;
  /** The payload after the netlink header. */
  readonly body: Buffer;
}

/** Yields the messages of one datagram, and stops at an invalid length. */
export function* messages(datagram: Buffer): Generator<NetlinkMessage> {
  let at = 0;
  while (at + HEADER <= datagram.length) {
    const length = datagram.readUInt32LE(at);
    if (length < HEADER || at + length > datagram.length) return;
    yield {
      type: datagram.readUInt16LE(at + 4),
      flags: datagram.readUInt16LE(at + 6),
      seq: datagram.readUInt32LE(at + 8),
      body: datagram.subarray(at + HEADER, at + length),
    };
    at += align(length);
  }
}

/**
 * Attributes by type; the last of a repeated type wins. Values are sliced lazily, since only a dozen of a link's fifty
 * are read.
 */
export class NetlinkAttributes {
  readonly #bytes: Buffer;
  readonly #offsets: number[];
  readonly #types: number[];

  constructor(bytes: Buffer, from: number) {
    this.#bytes = bytes;
    this.#offsets = offsetsIn(bytes, from);
    this.#types = this.#offsets.map((at) => typeAt(bytes, at));
  }

  get size(): number {
    return this.#offsets.length;
  }

  get(type: number): Buffer | undefined {
    const index = this.#types.lastIndexOf(type);
    return index < 0 ? undefined : valueAt(this.#bytes, this.#offsets[index] ?? 0);
  }
}

/** Like `readUInt16LE` without its argument checks, which take most of its time. */
const u16At = (bytes: Buffer, at: number): number => (bytes[at] ?? 0) | ((bytes[at + 1] ?? 0) << 8);
const typeAt = (bytes: Buffer, at: number): number => u16At(bytes, at + 2) & NLA_TYPE_MASK;
const valueAt = (bytes: Buffer, at: number): Buffer => bytes.subarray(at + 4, at + u16At(bytes, at));

/** The offset of each attribute, up to the first invalid length. */
function offsetsIn(bytes: Buffer, from: number): number[] {
  const offsets: number[] = [];
  const end = bytes.length;
  for (let at = from; at + 4 <= end;) {
    const length = u16At(bytes, at);
    if (length < 4 || at + length > end) break;
    offsets.push(at);
    at += align(length);
  }
  return offsets;
}

export const attributes = (bytes: Buffer, from = 0): NetlinkAttributes => new NetlinkAttributes(bytes, from);
const noAttributes = attributes(Buffer.alloc(0));

/** All attributes with their types, in message order. */
export const attributeList = (bytes: Buffer, from = 0): [number, Buffer][] =>
  offsetsIn(bytes, from).map((at) => [typeAt(bytes, at), valueAt(bytes, at)]);

/** The attributes nested in an attribute; empty if it is absent. */
export function nested(attrs: NetlinkAttributes, type: number): NetlinkAttributes {
  const value = attrs.get(type);
  return value ? attributes(value) : noAttributes;
}

export function textAttribute(attrs: NetlinkAttributes, type: number): string | undefined {
  const value = attrs.get(type);
  if (!value) return undefined;
  const end = value.indexOf(0);
  return value.toString("utf8", 0, end < 0 ? value.length : end);
}

export function u8Of(attrs: NetlinkAttributes, type: number): number | undefined {
  const value = attrs.get(type);
  return value && value.length >= 1 ? value.readUInt8() : undefined;
}

export function u16Of(attrs: NetlinkAttributes, type: number): number | undefined {
  const value = attrs.get(type);
  return value && value.length >= 2 ? value.readUInt16LE() : undefined;
}

export function be16Of(attrs: NetlinkAttributes, type: number): number | undefined {
  const value = attrs.get(type);
  return value && value.length >= 2 ? value.readUInt16BE() : undefined;
}

export function u32Of(attrs: NetlinkAttributes, type: number): number | undefined {
  const value = attrs.get(type);
  return value && value.length >= 4 ? value.readUInt32LE() : undefined;
}
