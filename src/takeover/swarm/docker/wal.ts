/** The framing of one segment of etcd's write-ahead log. Pure. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { type WalRecord, WalRecord_Type, WalRecordSchema } from "#proto/docker/swarmkit/raftlog_pb.js";
import { SkeinError } from "../../../base/errors.ts";
import { crc32c } from "./crc32c.ts";

/** Docker allocates each segment at this size, and starts the next after the write that exceeds it. */
export const SEGMENT_BYTES = 64_000_000;
const HEADER_BYTES = 8;
const RECORD_HEADER_BYTES = 14;
const SECTOR_BYTES = 512;

export class DamagedRaftLog extends SkeinError {
  constructor(file: string, offset: number, reason: string) {
    super("invalid", `failed to read ${file} at offset ${offset}: ${reason}`);
  }
}

export interface WalSegment {
  /** The segment's path, for error messages. */
  readonly file: string;
  readonly bytes: Buffer;
  readonly isLast: boolean;
  /** The running checksum at the end of the previous segment, if that was read. */
  readonly crc: number | undefined;
}

/** The record's length and the next frame's offset. Undefined if the header is invalid. */
function frameAt(bytes: Buffer, offset: number): { length: number; next: number } | undefined {
  const length = bytes.readUInt32LE(offset);
  const high = bytes.readUInt32LE(offset + 4);
  const padding = -length & 7;
  const isValid = length > 0 && high === (padding === 0 ? 0 : (0x80 | padding) * 2 ** 24);
  return isValid ? { length, next: offset + HEADER_BYTES + length + padding } : undefined;
}

function parseRecord(bytes: Uint8Array): WalRecord | undefined {
  try {
    return fromBinary(WalRecordSchema, bytes);
  } catch {
    return undefined;
  }
}

/** Yields the verified records up to the end of the segment, or up to a write that a power failure tore. */
export function* walRecords({ file, bytes, isLast, crc }: WalSegment): Generator<WalRecord & { offset: number }> {
  for (let offset = 0; offset < bytes.length || offset === 0;) {
    const damaged = (reason: string) => new DamagedRaftLog(file, offset, reason);
    if (offset + HEADER_BYTES > bytes.length) throw damaged("the file is truncated");
    if (offset > 0 && isZero(bytes, offset, offset + HEADER_BYTES)) {
      if (isZero(bytes, offset, bytes.length) || (isLast && !hasSyncedWrite(bytes, offset))) return;
      throw damaged("records are overwritten with zeros");
    }
    const frame = frameAt(bytes, offset);
    if (!frame) throw damaged("invalid record length");
    const start = offset + HEADER_BYTES;
    const mayBeTorn = () => !contradictsLength(bytes, start, frame.length) && !hasSyncedWrite(bytes, offset);
    if (frame.next > bytes.length) {
      // Only the write that outgrows the allocated size can be cut short by a crash.
      if (isLast && bytes.length >= SEGMENT_BYTES && mayBeTorn()) return;
      throw damaged("the file is truncated");
    }
    const record = parseRecord(bytes.subarray(start, start + frame.length));
    const isSeed = offset === 0 && record?.type === WalRecord_Type.CRC;
    const expected = record && crc32c(record.data, crc ?? (isSeed ? record.crc : 0));
    if (!record || expected !== record.crc || isSeed !== (offset === 0)) {
      if (isLast && hasZeroSector(bytes, start, frame.next) && mayBeTorn()) return;
      throw damaged(record ? "checksum mismatch" : "invalid record");
    }
    crc = expected;
    yield { ...record, offset };
    offset = frame.next;
  }
}

const zeros = Buffer.alloc(1 << 16);

function isZero(bytes: Buffer, start: number, end: number): boolean {
  for (let at = start; at < end; at += zeros.length) {
    const length = Math.min(zeros.length, end - at);
    if (zeros.compare(bytes, at, at + length, 0, length) !== 0) return false;
  }
  return true;
}

/** Whether the range is all zeros within at least one disk sector, as if that sector had never been written. */
function hasZeroSector(bytes: Buffer, start: number, end: number): boolean {
  for (let at = start; at < end;) {
    const stop = Math.min(end, at - (at % SECTOR_BYTES) + SECTOR_BYTES);
    if (isZero(bytes, at, stop)) return true;
    at = stop;
  }
  return false;
}

/** Whether a record's own header is intact and gives another length than its frame, which a torn write cannot cause. */
function contradictsLength(bytes: Buffer, start: number, length: number): boolean {
  const end = start + RECORD_HEADER_BYTES;
  if (end > bytes.length || hasZeroSector(bytes, start, end)) return false;
  const reader = new BinaryReader(bytes.subarray(start, end));
  try {
    // Three tags, each followed by a number: the type, the checksum, and the length of the data.
    const [size = 0] = Array.from({ length: 6 }, () => reader.uint32()).slice(-1);
    return reader.pos + size !== length;
  } catch {
    return true;
  }
}

/**
 * Whether the log goes on beyond a completed write. A write is entries and then the state, and is synced before the
 * next begins. So whatever precedes "entry, state, entry" was once on disk, and is damaged, not torn.
 */
function hasSyncedWrite(bytes: Buffer, from: number): boolean {
  const awaited = [WalRecord_Type.ENTRY, WalRecord_Type.STATE, WalRecord_Type.ENTRY];
  for (let at = from + HEADER_BYTES; at + 2 * HEADER_BYTES <= bytes.length; at += HEADER_BYTES) {
    const startsRecord = bytes[at + HEADER_BYTES] === 0x08 && bytes[at + HEADER_BYTES + 1] === awaited[0];
    if (startsRecord && frameAt(bytes, at)) awaited.shift();
    if (awaited.length === 0) return true;
  }
  return false;
}

/** Frames these records after the checksum record that begins a segment. Also returns the running sum at the end. */
export function formatSegment(
  records: readonly Pick<WalRecord, "type" | "data">[],
  previous = 0,
): { bytes: Buffer; crc: number } {
  let crc = previous;
  const frames = [{ type: WalRecord_Type.CRC, data: new Uint8Array() }, ...records].map(({ type, data }) => {
    crc = crc32c(data, crc);
    const record = toBinary(WalRecordSchema, create(WalRecordSchema, { type, crc, data }));
    const padding = -record.length & 7;
    const frame = Buffer.alloc(HEADER_BYTES + record.length + padding);
    frame.writeUInt32LE(record.length);
    if (padding > 0) frame[HEADER_BYTES - 1] = 0x80 | padding;
    frame.set(record, HEADER_BYTES);
    return frame;
  });
  return { bytes: Buffer.concat(frames), crc };
}
