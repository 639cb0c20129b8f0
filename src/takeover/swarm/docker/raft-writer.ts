/**
 * Writes a store as the Raft state of a Docker manager that is the only member: one snapshot, and a log that names it.
 */
import { truncateSync } from "node:fs";
import { join } from "node:path";
import { create, type DescMessage, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import {
  RaftHardStateSchema,
  type RaftMember,
  RaftMemberSchema,
  RaftSnapshotFileSchema,
  RaftSnapshotSchema,
  SwarmSnapshotSchema,
  WalRecord_Type,
  WalSnapshotMarkerSchema,
} from "#proto/docker/swarmkit/raftlog_pb.js";
import { writeFileAtomic } from "../../../base/storage/file.ts";
import type { Reader } from "../../../swarm/store/memory.ts";
import { encode, objectKinds } from "../../../swarm/store/objects.ts";
import { crc32c } from "./crc32c.ts";
import { encryptEnvelope } from "./envelope.ts";
import { SNAPSHOT_DIR, WAL_DIR } from "./raft-reader.ts";
import { formatSegment, SEGMENT_BYTES } from "./wal.ts";

export interface RaftExport {
  readonly member: Pick<RaftMember, "raftId" | "nodeId" | "addr">;
  readonly objects: Reader;
  /** The Raft index of the snapshot. It must be at least the version of every object. */
  readonly index: bigint;
  readonly dataKey: Uint8Array;
}

const bytesOf = <S extends DescMessage>(schema: S, fields: MessageInitShape<S>) =>
  toBinary(schema, create(schema, fields));

const fileName = (first: bigint, index: bigint) =>
  [first, index].map((n) => n.toString(16).padStart(16, "0")).join("-");

export function writeRaftState(dockerDir: string, { dataKey, index, member, objects }: RaftExport): void {
  const metadata = { index, term: 1n, confState: { voters: [member.raftId] } };
  const store = Object.fromEntries(
    objectKinds.map((kind) => [kind, objects.all(kind).map((object) => encode(kind, object))]),
  );
  const plain = bytesOf(SwarmSnapshotSchema, { membership: { members: [member] }, store });
  const data = bytesOf(RaftSnapshotSchema, { data: encryptEnvelope(plain, dataKey), metadata });
  writeFileAtomic(
    join(dockerDir, SNAPSHOT_DIR, `${fileName(metadata.term, index)}.snap`),
    bytesOf(RaftSnapshotFileSchema, { crc: crc32c(data), data }),
  );
  const { bytes } = formatSegment([
    { type: WalRecord_Type.METADATA, data: bytesOf(RaftMemberSchema, member) },
    // The marker of the empty log, with explicit zeros as etcd writes it.
    { type: WalRecord_Type.SNAPSHOT, data: Buffer.of(0x08, 0, 0x10, 0) },
    { type: WalRecord_Type.SNAPSHOT, data: bytesOf(WalSnapshotMarkerSchema, metadata) },
    { type: WalRecord_Type.STATE, data: bytesOf(RaftHardStateSchema, { term: metadata.term, commit: index }) },
  ]);
  const segment = join(dockerDir, WAL_DIR, `${fileName(0n, 0n)}.wal`);
  writeFileAtomic(segment, bytes);
  // Extend the segment to the size that Docker allocates, so that a torn write differs from a truncated file.
  truncateSync(segment, SEGMENT_BYTES);
}
