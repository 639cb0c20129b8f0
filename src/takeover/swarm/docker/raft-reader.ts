/** Rebuilds a Docker manager's store from its newest snapshot and the log entries after it. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { fromBinary } from "@bufbuild/protobuf";
import {
  InternalRaftRequestSchema,
  ObjectIdSchema,
  RaftConfChange_Type,
  RaftConfChangeSchema,
  type RaftEntry,
  RaftEntry_Type,
  RaftEntrySchema,
  RaftHardStateSchema,
  type RaftMember,
  RaftMemberSchema,
  RaftSnapshotFileSchema,
  RaftSnapshotSchema,
  type StoreAction,
  StoreAction_Kind,
  SwarmSnapshotSchema,
  WalRecord_Type,
  WalSnapshotMarkerSchema,
} from "#proto/docker/swarmkit/raftlog_pb.js";
import { messageOf, SkeinError } from "../../../base/errors.ts";
import { ObjectTables } from "../../../swarm/store/memory.ts";
import { decodeObject, isKind, objectKinds } from "../../../swarm/store/objects.ts";
import { crc32c } from "./crc32c.ts";
import { decryptEnvelope } from "./envelope.ts";
import { DamagedRaftLog, walRecords } from "./wal.ts";

export const SNAPSHOT_DIR = "raft/snap-v3-encrypted";
export const WAL_DIR = "raft/wal-v3-encrypted";

type DockerKind = NonNullable<StoreAction["target"]["case"]>;
const foreignKinds = ["resource", "extension", "volume"] as const satisfies DockerKind[];

export interface RaftState {
  readonly members: readonly RaftMember[];
  /** The swarm's objects, all with version 0. */
  readonly objects: ObjectTables;
  /** Objects of kinds that Skein does not have. */
  readonly foreign: readonly { readonly kind: string; readonly id: string }[];
}

interface Place {
  readonly file: string;
  readonly offset: number;
}

interface Position {
  readonly index: bigint;
  readonly term: bigint;
}

/** Runs a decoder, and attributes its failure to this place. */
function at<T>({ file, offset }: Place, work: () => T): T {
  try {
    return work();
  } catch (error) {
    if (error instanceof SkeinError && error.code === "notImplemented") throw error;
    throw new DamagedRaftLog(file, offset, messageOf(error));
  }
}

/** The files `FIRST-INDEX.suffix`, oldest first. */
function numberedFiles(dir: string, suffix: string): { file: string; first: bigint; index: bigint }[] {
  return (existsSync(dir) ? readdirSync(dir).sort() : []).flatMap((name) => {
    const [, first, index, found] = /^([\da-f]{16})-([\da-f]{16})\.(\w+)$/.exec(name) ?? [];
    return found === suffix ? { file: join(dir, name), first: BigInt(`0x${first}`), index: BigInt(`0x${index}`) } : [];
  });
}

class Replay {
  readonly members = new Map<bigint, RaftMember>();
  /** The latest encoding of each object, which is decoded only after the whole log has been applied. */
  readonly #objects = new Map<string, { kind: DockerKind; id: string; bytes: Uint8Array; place: Place }>();
  readonly #keys: readonly Uint8Array[];

  constructor(keys: readonly Uint8Array[]) {
    this.#keys = keys;
  }

  restore(place: Place): Position {
    const { crc, data } = fromBinary(RaftSnapshotFileSchema, readFileSync(place.file));
    if (data.length === 0 || crc32c(data) !== crc) throw new Error("checksum mismatch");
    const { data: envelope, metadata } = fromBinary(RaftSnapshotSchema, data);
    const { membership, store, version } = fromBinary(SwarmSnapshotSchema, decryptEnvelope(envelope, this.#keys));
    if (version !== 0 || !metadata || store?.$unknown) throw new Error("unknown snapshot format");
    for (const member of membership?.members ?? []) this.members.set(member.raftId, member);
    for (const kind of [...objectKinds.filter((own) => own !== "pin" && own !== "slot"), ...foreignKinds]) {
      for (const bytes of store?.[kind] ?? []) this.#apply(kind, bytes, false, place);
    }
    return metadata;
  }

  apply({ data, type }: RaftEntry, place: Place): void {
    const plain = decryptEnvelope(data, this.#keys);
    if (type === RaftEntry_Type.CONF_CHANGE) {
      const change = fromBinary(RaftConfChangeSchema, plain);
      if (change.type === RaftConfChange_Type.REMOVE) this.members.delete(change.raftId);
      else if (change.member && (change.type === RaftConfChange_Type.ADD || this.members.has(change.raftId))) {
        this.members.set(change.raftId, change.member);
      }
      return;
    }
    if (type !== RaftEntry_Type.NORMAL) throw new Error(`unknown entry type ${type}`);
    for (const { kind, target } of fromBinary(InternalRaftRequestSchema, plain).actions) {
      if (!target.case) throw new Error("unknown kind of object");
      this.#apply(target.case, target.value, kind === StoreAction_Kind.REMOVE, place);
    }
  }

  #apply(kind: DockerKind, bytes: Uint8Array, isRemoved: boolean, place: Place): void {
    const { id } = fromBinary(ObjectIdSchema, bytes, { readUnknownFields: false });
    if (isRemoved) this.#objects.delete(`${kind}/${id}`);
    else this.#objects.set(`${kind}/${id}`, { kind, id, bytes, place });
  }

  result(): RaftState {
    const objects = new ObjectTables();
    const foreign: { kind: string; id: string }[] = [];
    for (const { bytes, id, kind, place } of this.#objects.values()) {
      if (isKind(kind)) at(place, () => objects.put(kind, decodeObject(kind, bytes, 0n)));
      else foreign.push({ kind, id });
    }
    return { members: [...this.members.values()], objects, foreign };
  }
}

/** The entries after the snapshot, still encrypted: earlier ones may be under a key that no longer exists. */
function entriesAfter(dir: string, snapshot: Position): { entry: RaftEntry; place: Place }[] {
  const all = numberedFiles(dir, "wal");
  const first = all.findLastIndex(({ index }) => index <= snapshot.index);
  if (first < 0) throw new DamagedRaftLog(all[0]?.file ?? dir, 0, `no segment holds index ${snapshot.index}`);
  const entries: { entry: RaftEntry; place: Place }[] = [];
  let place: Place = { file: dir, offset: 0 };
  let commit = 0n;
  let hasMarker = false;
  let crc: number | undefined;
  for (const [number, { file, first: sequence }] of [...all.entries()].slice(first)) {
    if (number > first && all[number - 1]?.first !== sequence - 1n) {
      throw new DamagedRaftLog(file, 0, "the segment before it is missing");
    }
    place = { file, offset: 0 };
    for (const record of walRecords({ file, bytes: readFileSync(file), isLast: number === all.length - 1, crc })) {
      const { data, offset, type } = record;
      [place, crc] = [{ file, offset }, record.crc];
      at(place, () => {
        if (type === WalRecord_Type.ENTRY) {
          const entry = fromBinary(RaftEntrySchema, data);
          // The checksum does not cover a record's type, and a state record would pass for an empty entry.
          if (entry.data.length === 0) throw new Error("invalid entry");
          const before = Number(entry.index - snapshot.index - 1n);
          if (before > entries.length) throw new Error(`the entries before index ${entry.index} are missing`);
          // A new leader overwrites its predecessor's uncommitted entries.
          entries.length = Math.max(0, before);
          if (before >= 0) entries.push({ entry, place });
        } else if (type === WalRecord_Type.STATE) commit = fromBinary(RaftHardStateSchema, data).commit;
        else if (type === WalRecord_Type.SNAPSHOT) {
          const { index, term } = fromBinary(WalSnapshotMarkerSchema, data);
          hasMarker ||= index === snapshot.index && term === snapshot.term;
        } else if (type === WalRecord_Type.METADATA) fromBinary(RaftMemberSchema, data);
        else if (offset > 0) throw new Error(`unexpected record type ${type}`);
      });
    }
  }
  at(place, () => {
    if (!hasMarker) throw new Error(`the log ends without the marker of the snapshot at index ${snapshot.index}`);
    if (commit > snapshot.index + BigInt(entries.length)) throw new Error(`the log ends before index ${commit}`);
  });
  return entries;
}

/**
 * Applies the whole log, as the restart of a sole manager would, because the recorded commit index can lag behind the
 * last committed entry. Throws `DamagedRaftLog`.
 */
export function readRaftState(dockerDir: string, keys: readonly Uint8Array[]): RaftState {
  const replay = new Replay(keys);
  const newest = numberedFiles(join(dockerDir, SNAPSHOT_DIR), "snap").at(-1);
  const place = newest && { file: newest.file, offset: 0 };
  const snapshot = place ? at(place, () => replay.restore(place)) : { index: 0n, term: 0n };
  for (const { entry, place } of entriesAfter(join(dockerDir, WAL_DIR), snapshot)) {
    at(place, () => replay.apply(entry, place));
  }
  return replay.result();
}
