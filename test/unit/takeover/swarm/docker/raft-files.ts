/** Builds Docker's Raft files record by record. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { TestContext } from "node:test";
import { create, type DescMessage, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { ConfigSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  InternalRaftRequestSchema,
  type RaftConfChange_Type,
  RaftConfChangeSchema,
  RaftEntry_Type,
  RaftEntrySchema,
  RaftHardStateSchema,
  RaftMemberSchema,
  StoreAction_Kind,
  WalRecord_Type,
  WalSnapshotMarkerSchema,
} from "#proto/docker/swarmkit/raftlog_pb.js";
import { encryptEnvelope } from "../../../../../src/takeover/swarm/docker/envelope.ts";
import { WAL_DIR } from "../../../../../src/takeover/swarm/docker/raft-reader.ts";
import { formatSegment } from "../../../../../src/takeover/swarm/docker/wal.ts";

export const dataKey = Buffer.alloc(32, 7);

export type LogRecord = Parameters<typeof formatSegment>[0][number];

export function scratchDir(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), "takeover-"));
  t.after(() => rmSync(dir, { recursive: true, force: true }));
  return dir;
}

export const bytesOf = <S extends DescMessage>(schema: S, fields: MessageInitShape<S>) =>
  toBinary(schema, create(schema, fields));

export const marker = (index: number, term: number): LogRecord => ({
  type: WalRecord_Type.SNAPSHOT,
  data: bytesOf(WalSnapshotMarkerSchema, { index: BigInt(index), term: BigInt(term) }),
});

export const metadata: LogRecord = { type: WalRecord_Type.METADATA, data: bytesOf(RaftMemberSchema, { raftId: 1n }) };
export const logStart = [metadata, marker(0, 0)];

export const committed = (index: number): LogRecord => ({
  type: WalRecord_Type.STATE,
  data: bytesOf(RaftHardStateSchema, { term: 1n, commit: BigInt(index) }),
});

export const entry = (index: number, plain: Uint8Array, key = dataKey, type = RaftEntry_Type.NORMAL): LogRecord => ({
  type: WalRecord_Type.ENTRY,
  data: bytesOf(RaftEntrySchema, { type, term: 1n, index: BigInt(index), data: encryptEnvelope(plain, key) }),
});

/** Writes a config, or removes it if there is no content. */
export function put(index: number, id: string, content: string | undefined, key = dataKey): LogRecord {
  const value = bytesOf(ConfigSchema, { id, spec: { data: Buffer.from(content ?? "") } });
  const kind = content === undefined ? StoreAction_Kind.REMOVE : StoreAction_Kind.UPDATE;
  return entry(
    index,
    bytesOf(InternalRaftRequestSchema, { actions: [{ kind, target: { case: "config", value } }] }),
    key,
  );
}

export function memberChange(index: number, type: RaftConfChange_Type, raftId: bigint, nodeId: string): LogRecord {
  const change = bytesOf(RaftConfChangeSchema, { type, raftId, member: { raftId, nodeId } });
  return entry(index, change, dataKey, RaftEntry_Type.CONF_CHANGE);
}

/** Writes segments, given with the index in their name. The last gets zero padding. Returns their paths. */
export function writeLog(dir: string, ...segments: [index: number, records: LogRecord[]][]): string[] {
  rmSync(join(dir, WAL_DIR), { recursive: true, force: true });
  mkdirSync(join(dir, WAL_DIR), { recursive: true });
  let previous = 0;
  return segments.map(([index, records], sequence) => {
    const { bytes, crc } = formatSegment(records, previous);
    previous = crc;
    const file = join(dir, WAL_DIR, `${[sequence, index].map((n) => n.toString(16).padStart(16, "0")).join("-")}.wal`);
    writeFileSync(file, Buffer.concat([bytes, Buffer.alloc(sequence === segments.length - 1 ? 2048 : 0)]));
    return file;
  });
}
