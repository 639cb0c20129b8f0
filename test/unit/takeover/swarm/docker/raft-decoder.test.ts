/** The decoder of Docker's swarm directory. The vectors were written by Docker 20.10 and 28.5. */
import assert from "node:assert/strict";
import { createPrivateKey, generateKeyPairSync } from "node:crypto";
import { readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import { create, fromBinary } from "@bufbuild/protobuf";
import { ConfigSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  RaftConfChange_Type,
  RaftHardStateSchema,
  WalRecord_Type,
  WalSnapshotMarkerSchema,
} from "#proto/docker/swarmkit/raftlog_pb.js";
import { parseUnlockKey } from "../../../../../src/swarm/ca/encryption-at-rest.ts";
import { ObjectTables } from "../../../../../src/swarm/store/memory.ts";
import { crc32c } from "../../../../../src/takeover/swarm/docker/crc32c.ts";
import { decryptEnvelope, encryptEnvelope } from "../../../../../src/takeover/swarm/docker/envelope.ts";
import { formatKeyFile, isLockedKeyFile, parseKeyFile } from "../../../../../src/takeover/swarm/docker/key-file.ts";
import { readRaftState, SNAPSHOT_DIR } from "../../../../../src/takeover/swarm/docker/raft-reader.ts";
import { writeRaftState } from "../../../../../src/takeover/swarm/docker/raft-writer.ts";
import {
  DamagedRaftLog,
  formatSegment,
  SEGMENT_BYTES,
  walRecords,
} from "../../../../../src/takeover/swarm/docker/wal.ts";
import { random } from "../../../../support/random.ts";
import {
  committed,
  dataKey,
  entry,
  type LogRecord,
  logStart,
  marker,
  memberChange,
  metadata,
  put,
  scratchDir,
  writeLog,
} from "./raft-files.ts";

const hex = (text: string) => Buffer.from(text.replaceAll(" ", ""), "hex");
const otherKey = Buffer.alloc(32, 9);
const unlockKey = parseUnlockKey("SWMKEY-1-ALVgYlCAx8diK5ZMUHfXnyFmFPFekBxpnkxMvWyBwO0");
const { privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
const keyPem = privateKey.export({ type: "pkcs8", format: "pem" }).toString();
const withHeader = (pem: string, header: string) => pem.replace("-----\n", `-----\n${header}\n`);

function configsIn(dir: string, keys = [dataKey]): Record<string, string> {
  const configs = readRaftState(dir, keys).objects.all("config");
  return Object.fromEntries(configs.map(({ id, spec }) => [id, Buffer.from(spec?.data ?? []).toString()]));
}

/** The offset of the record that follows these. */
const offsetAfter = (records: LogRecord[]) => formatSegment(records).bytes.length;

function change(file: string, edit: (bytes: Buffer) => void): void {
  const bytes = readFileSync(file);
  edit(bytes);
  writeFileSync(file, bytes);
}

test("CRC-32C has its check value, and can be continued", () => {
  assert.equal(crc32c(Buffer.from("123456789")), 0xe3069283);
  assert.equal(crc32c(Buffer.from("6789"), crc32c(Buffer.from("12345"))), 0xe3069283);
});

test("Docker's frames are read and written byte for byte", () => {
  assert.deepEqual(formatSegment([]).bytes, hex("0400000000000084 08041000 00000000"));
  const after = (sum: number, frame: string) => {
    const bytes = Buffer.concat([formatSegment([], sum).bytes, hex(frame)]);
    const [, record] = walRecords({ file: "f", bytes, isLast: false, crc: undefined });
    assert.ok(record);
    assert.deepEqual(formatSegment([record], sum).bytes, bytes);
    return record;
  };
  const state = after(0x274442d4, "1100000000000087 080310d9a096a6051a070802100018b901 00000000000000");
  const { commit, term } = fromBinary(RaftHardStateSchema, state.data);
  assert.deepEqual([state.type, state.crc, term, commit], [WalRecord_Type.STATE, 0x54c59059, 2n, 185n]);
  const snapshot = after(
    0xc95274ad,
    "3100000000000087 08051094ec9fe2031a2708b40110021a2008adbdc9dacd9ef4ad4a08c5beb2c4e39bbdca4b08d494cdc0dcf1e187522800 00000000000000",
  );
  const { confState, index } = fromBinary(WalSnapshotMarkerSchema, snapshot.data);
  assert.deepEqual([snapshot.crc, index, confState?.voters.length], [0x3c47f614, 180n, 3]);
});

test("Docker's data keys are read, in plaintext and locked", () => {
  const plain = withHeader(
    formatKeyFile(keyPem, undefined, undefined),
    "raft-dek: EiB7Uj9t+2yQg8F5xr3CZn6JHOEFm5wTFBEtuYHTizjexg==",
  );
  assert.deepEqual(
    parseKeyFile(plain, undefined).dataKeys.map((key) => Buffer.from(key)),
    [hex("7b523f6dfb6c9083c179c6bdc2667e891ce1059b9c1314112db981d38b38dec6")],
  );
  const locked = withHeader(
    formatKeyFile(keyPem, undefined, unlockKey),
    "raft-dek: CAESMFkVPeR3jBpSkozbVrSo218EyD7L3GYV8XNESwqLKJno3dbIXl1FaqtflcnfU4FuJBoYaXdvurkrlVmeYO0sGgKn/+LpTIsSx9N7",
  );
  const keys = parseKeyFile(locked, unlockKey);
  assert.equal(keys.keyPem, keyPem);
  assert.deepEqual(
    keys.dataKeys.map((key) => Buffer.from(key)),
    [hex("a3c9c705f1416daf645730c336f971de385ab95266d820d824c3eb00d975104d")],
  );
  assert.deepEqual([isLockedKeyFile(plain), isLockedKeyFile(locked)], [false, true]);
  assert.throws(() => parseKeyFile(locked, otherKey), /invalid key provided/);
  assert.throws(() => parseKeyFile(locked, undefined), /no unlock key was given/);
});

test("the EC key of an old swarm is read, in plaintext and locked", () => {
  const locking = { cipher: "aes-256-cbc", passphrase: Buffer.from(unlockKey) };
  const locked = privateKey.export({ type: "sec1", format: "pem", ...locking }).toString();
  assert.equal(parseKeyFile(locked.replace("\n\n", "\nkek-version: 4\n\n"), unlockKey).keyPem, keyPem);
  const plain = createPrivateKey(keyPem).export({ type: "sec1", format: "pem" }).toString();
  assert.equal(parseKeyFile(withHeader(plain, "kek-version: 0\n"), undefined).keyPem, keyPem);
});

test("FIPS encryption is refused by name", () => {
  assert.throws(() => decryptEnvelope(hex("0802120100"), [dataKey]), /FIPS mode/);
});

test("during a rotation, records are read with the current and the pending key", (t) => {
  const dir = scratchDir(t);
  const pending = `raft-dek-pending: ${Buffer.from(encryptEnvelope(otherKey, unlockKey)).toString("base64")}`;
  const file = withHeader(formatKeyFile(keyPem, dataKey, unlockKey), `${pending}\nraft-dek-needs-rotation: true`);
  const first = [...logStart, put(1, "a", "old key")];
  const [wal] = writeLog(dir, [0, [...first, put(2, "b", "new key", otherKey)]]);
  const keys = parseKeyFile(file, unlockKey).dataKeys.map((key) => Buffer.from(key));
  assert.deepEqual(configsIn(dir, keys), { a: "old key", b: "new key" });
  assert.throws(() => configsIn(dir), {
    message: `failed to read ${wal} at offset ${offsetAfter(first)}: it cannot be decrypted with this node's keys`,
  });
});

test("a log without a snapshot is applied whole, beyond its commit index and across segments", (t) => {
  const dir = scratchDir(t);
  const { ADD, REMOVE } = RaftConfChange_Type;
  const members = [memberChange(1, ADD, 1n, "one"), memberChange(2, ADD, 2n, "two"), memberChange(3, REMOVE, 2n, "")];
  const files = writeLog(
    dir,
    [0, [...logStart, ...members, entry(4, new Uint8Array()), put(5, "a", "1"), put(6, "b", "2"), committed(5)]],
    [7, [metadata, put(7, "a", undefined)]],
    [8, [metadata, put(8, "c", "3")]],
  );
  writeFileSync(join(dirname(files[0] ?? ""), "0.tmp"), "preallocated");
  assert.deepEqual(configsIn(dir), { b: "2", c: "3" });
  assert.deepEqual(
    readRaftState(dir, [dataKey]).members.map(({ nodeId }) => nodeId),
    ["one"],
  );
  rmSync(files[1] ?? "");
  assert.throws(() => configsIn(dir), {
    message: `failed to read ${files[2]} at offset 0: the segment before it is missing`,
  });
});

test("an entry replaces the one with its index and all later ones, and a gap is an error", (t) => {
  const dir = scratchDir(t);
  writeLog(dir, [0, [...logStart, put(1, "a", "1"), put(2, "b", "lost"), put(3, "c", "lost"), put(2, "d", "2")]]);
  assert.deepEqual(configsIn(dir), { a: "1", d: "2" });
  writeLog(dir, [0, [...logStart, put(1, "a", "1"), put(3, "c", "3")]]);
  assert.throws(() => configsIn(dir), /offset \d+: the entries before index 3 are missing/);
  writeLog(dir, [0, [...logStart, put(1, "a", "1"), committed(2)]]);
  assert.throws(() => configsIn(dir), /offset \d+: the log ends before index 2/);
});

test("only the entries after the snapshot are decrypted, and the log must name the snapshot", (t) => {
  const dir = scratchDir(t);
  const objects = new ObjectTables();
  objects.put("config", create(ConfigSchema, { id: "a", spec: { data: Buffer.from("snapshot") } }));
  writeRaftState(dir, { member: { raftId: 1n, nodeId: "one", addr: "" }, objects, index: 2n, dataKey });
  assert.deepEqual(configsIn(dir), { a: "snapshot" });
  const [old] = writeLog(
    dir,
    [0, [...logStart, put(1, "x", "former key", otherKey)]],
    [2, [metadata, put(2, "y", "former key", otherKey), put(3, "b", "log"), marker(2, 1)]],
  );
  rmSync(old ?? "");
  assert.deepEqual(configsIn(dir), { a: "snapshot", b: "log" });
  writeLog(dir, [0, [...logStart, put(1, "x", "1"), put(2, "y", "2")]]);
  assert.throws(() => configsIn(dir), /without the marker of the snapshot at index 2/);
  const snapshot = join(dir, SNAPSHOT_DIR, readdirSync(join(dir, SNAPSHOT_DIR))[0] ?? "");
  change(snapshot, (bytes) => bytes.fill(0x55, 20, 21));
  assert.throws(() => configsIn(dir), { message: `failed to read ${snapshot} at offset 0: checksum mismatch` });
});

test("a torn last write is dropped, but zeros in what was synced are damage", (t) => {
  const dir = scratchDir(t);
  const synced = [...logStart, put(1, "a", "1"), committed(1)];
  const torn = [...synced, put(2, "b", "x".repeat(1500)), committed(1)];
  const zeroSector = (file = "") => change(file, (bytes) => bytes.fill(0, 512, 1024));
  zeroSector(writeLog(dir, [0, torn])[0]);
  assert.deepEqual(configsIn(dir), { a: "1" });
  const [file] = writeLog(dir, [0, [...torn, put(3, "c", "3"), committed(2), put(4, "d", "4")]]);
  const message = `failed to read ${file} at offset ${offsetAfter(synced)}: checksum mismatch`;
  zeroSector(file);
  assert.throws(() => configsIn(dir), { message });
  zeroSector(writeLog(dir, [0, torn], [3, [metadata]])[0]);
  assert.throws(() => configsIn(dir), { message });
});

test("a record that is cut short is a torn write only beyond the segment's allocated size", (t) => {
  const dir = scratchDir(t);
  const synced = [...logStart, put(1, "a", "1")];
  const [file = ""] = writeLog(dir, [0, synced]);
  change(file, (bytes) => bytes.writeUInt32LE(SEGMENT_BYTES, offsetAfter(synced)));
  assert.throws(() => configsIn(dir), {
    message: `failed to read ${file} at offset ${offsetAfter(synced)}: the file is truncated`,
  });
  truncateSync(file, SEGMENT_BYTES);
  assert.deepEqual(configsIn(dir), { a: "1" });
});

test("a flipped bit in the type or length of the last records does not pass for a torn write", (t) => {
  const dir = scratchDir(t);
  const first = [...logStart, put(1, "a", "1")];
  const last = [...first, put(2, "b", "2")];
  // 1,024 bytes more, which reach into the padding; and a state record that becomes an entry.
  for (const [start, at, bit] of [
    [offsetAfter(first), 1, 4],
    [offsetAfter(last), 9, 1],
  ] as const) {
    const [file = ""] = writeLog(dir, [0, [...last, committed(2)]]);
    change(file, (bytes) => bytes.writeUInt8(bytes.readUInt8(start + at) ^ bit, start + at));
    assert.throws(() => configsIn(dir), new RegExp(`at offset ${start}: invalid`));
  }
});

/** A random history with overwritten entries, and the configs that it leaves. */
function randomLog(next: (below: number) => number): { records: LogRecord[]; expected: Record<string, string> } {
  const records = [...logStart];
  const log: [string, string | undefined][] = [];
  for (let steps = 3 + next(20); steps > 0; steps--) {
    if (next(6) === 0) log.length = next(log.length + 1);
    const [id, content] = [`c${next(5)}`, next(4) === 0 ? undefined : "x".repeat(next(700))];
    records.push(put(log.push([id, content]), id, content), committed(0));
  }
  const kept = [...new Map(log)].flatMap(([id, content]) => (content === undefined ? [] : [[id, content]]));
  return { records, expected: Object.fromEntries(kept) };
}

test("property: any history, cut into segments anywhere, gives the model's objects", (t) => {
  const dir = scratchDir(t);
  for (let seed = 1; seed <= 60; seed++) {
    const next = random(seed);
    const { expected, records } = randomLog(next);
    const cut = logStart.length + next(records.length - logStart.length);
    writeLog(dir, [0, records.slice(0, cut)], [1, [metadata, ...records.slice(cut)]]);
    assert.deepEqual(configsIn(dir), expected, `seed ${seed}`);
  }
});

test("property: a flipped bit is reported at its record, or changes nothing", (t) => {
  const dir = scratchDir(t);
  let reported = 0;
  for (let seed = 1; seed <= 300; seed++) {
    const next = random(seed);
    const { expected, records } = randomLog(next);
    const [file = ""] = writeLog(dir, [0, records]);
    const at = next(offsetAfter(records));
    const starts = [...walRecords({ file, bytes: readFileSync(file), isLast: true, crc: 0 })].map(
      ({ offset }) => offset,
    );
    change(file, (bytes) => bytes.writeUInt8(bytes.readUInt8(at) ^ (1 << next(8)), at));
    try {
      assert.deepEqual(configsIn(dir), expected, `seed ${seed}`);
    } catch (error) {
      if (!(error instanceof DamagedRaftLog)) throw error;
      // The checksum leaves out a record's type and the first record's seed, so those are noticed later.
      const offset = Number(error.message.split(`${file} at offset `)[1]?.split(":")[0]);
      const start = starts.findLast((one) => one <= at) ?? 0;
      assert.ok(at - start < 12 ? starts.includes(offset) : offset === start, `seed ${seed}: ${error.message}`);
      reported++;
    }
  }
  assert.ok(reported > 250, `only ${reported} were reported`);
});

test("property: a file truncated inside a record is reported at that record", (t) => {
  const dir = scratchDir(t);
  for (let seed = 1; seed <= 100; seed++) {
    const next = random(seed);
    const { records } = randomLog(next);
    const [file = ""] = writeLog(dir, [0, records]);
    const kept = records.slice(0, next(records.length));
    const [start, end] = [offsetAfter(kept), offsetAfter(records.slice(0, kept.length + 1))];
    truncateSync(file, start + 1 + next(end - start - 1));
    const message = `failed to read ${file} at offset ${start}: the file is truncated`;
    assert.throws(() => configsIn(dir), { message }, `seed ${seed}`);
  }
});
