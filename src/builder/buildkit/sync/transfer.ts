/**
 * The receiving side of fsutil's protocol: the client lists its files, and the receiver requests the contents that it
 * needs. `Stat`s must arrive in path order, each directory before its entries. This is enforced, so that no path can
 * escape the tree.
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Packet_PacketType as Kind, type Packet, PacketSchema } from "#proto/docker/buildkit/fsutil_pb.js";
import { createBulkYielder } from "../../../base/bulk.ts";
import { invalid } from "../../../base/errors.ts";
import type { DuplexCall } from "../../../base/grpc/grpc-duplex.ts";
import { type Raw, rawOfBytes, splitRaw } from "../../../runtime/paths/byte-paths.ts";
import { InputBudget } from "../../../base/budget.ts";

/** The receiver keeps an entry for each file in memory. This allows about two million files. */
const MAX_LISTING_BYTES = 1 << 30;
const ENTRY_BYTES = 400;

/** File metadata from the client. */
export interface FileStat {
  readonly path: Raw;
  readonly kind: "file" | "directory" | "symlink" | "fifo" | "character-device" | "block-device";
  /** Permissions, with set-id and sticky bits. */
  readonly mode: number;
  readonly size: number;
  /** The modification time, in nanoseconds since the epoch. */
  readonly modified: bigint;
  /** The target of a symbolic link, or the path of the earlier file that this one is a hard link to. */
  readonly link: Raw;
  readonly device: { readonly major: number; readonly minor: number };
  readonly attributes: Readonly<Record<string, Uint8Array>>;
}

export interface Receiver {
  /** Returns true to request the file's content. */
  onStat(file: FileStat, id: number): boolean;
  /** `bytes` is only valid until the call returns or its promise resolves. */
  data(id: number, bytes: Uint8Array): Promise<void> | undefined;
  /** Called when the file's content is complete. */
  end(id: number): Promise<void> | undefined;
  /** Called when the listing is complete. Returns the IDs of additional files to request. */
  listed?(): readonly number[];
  onProgress?(bytes: number): void;
}

export async function receiveFiles(call: DuplexCall, receiver: Receiver): Promise<void> {
  const say = (packet: Partial<Pick<Packet, "type" | "id">>) =>
    call.write(toBinary(PacketSchema, create(PacketSchema, packet)));
  const order = new Order();
  const listing = new InputBudget(MAX_LISTING_BYTES, "the build context has too many files; use a .dockerignore");
  const maybeYield = createBulkYielder();
  let next = 0;
  let wanted = 0;
  let received = 0;
  let listed = false;
  let over = false;
  const request = (id: number) => {
    wanted++;
    void say({ type: Kind.PACKET_REQ, id });
  };
  try {
    for await (const messages of call.received({ lent: true })) {
      for (const message of messages) {
        await maybeYield();
        const packet = fromBinary(PacketSchema, message);
        received += message.length;
        switch (packet.type) {
          case Kind.PACKET_STAT: {
            if (!packet.stat) {
              listed = true;
              receiver.listed?.().forEach(request);
              break;
            }
            listing.spend(message.length + ENTRY_BYTES);
            const file = fileStatOf(packet.stat);
            order.check(file);
            const id = next++;
            if (receiver.onStat(file, id) && file.kind === "file") request(id);
            break;
          }
          case Kind.PACKET_DATA:
            if (packet.data.length > 0) await receiver.data(packet.id, packet.data);
            else {
              await receiver.end(packet.id);
              wanted--;
            }
            break;
          case Kind.PACKET_ERR:
            throw invalid(`error from sender: ${Buffer.from(packet.data).toString("utf8")}`);
          default:
            break;
        }
      }
      receiver.onProgress?.(received);
      if (listed && wanted === 0 && !over) {
        over = true;
        await say({ type: Kind.PACKET_FIN });
        call.end();
      }
    }
  } finally {
    call.cancel();
  }
  if (!over) throw invalid("the client closed the file transfer before it was complete");
}

/** Bits of Go's os.FileMode. */
const kinds: readonly (readonly [bit: number, kind: FileStat["kind"]])[] = [
  [31, "directory"],
  [27, "symlink"],
  [25, "fifo"],
  [21, "character-device"],
  [26, "block-device"],
];
const extraBits: readonly (readonly [bit: number, mode: number])[] = [
  [23, 0o4000],
  [22, 0o2000],
  [20, 0o1000],
];
const has = (mode: number, bit: number): boolean => ((mode >>> bit) & 1) === 1;

function fileStatOf(stat: NonNullable<Packet["stat"]>): FileStat {
  const { mode } = stat;
  return {
    path: rawOfBytes(stat.path),
    kind: kinds.find(([bit]) => has(mode, bit))?.[1] ?? "file",
    mode: extraBits.reduce((all, [bit, value]) => (has(mode, bit) ? all | value : all), mode & 0o777),
    size: Number(stat.size),
    modified: stat.modTime,
    link: rawOfBytes(stat.linkname),
    device: { major: Number(stat.devmajor), minor: Number(stat.devminor) },
    attributes: Object.fromEntries(Object.entries(stat.xattrs).map(([name, value]) => [name, Buffer.from(value)])),
  };
}

/** Rejects paths that arrive out of order or whose parent is not a directory. */
class Order {
  /** The stack of open directories, each with the last name received in it. */
  readonly #open: { readonly dir: Raw; last: Raw }[] = [{ dir: "", last: "" }];

  check({ path, kind }: FileStat): void {
    const parts = splitRaw(path);
    const name = parts.pop() ?? "";
    const dir = parts.join("/");
    while (this.#open.length > 1 && this.#open.at(-1)?.dir !== dir) this.#open.pop();
    const here = this.#open.at(-1);
    if (name === "" || name === "." || name === ".." || path.includes("\0") || here?.dir !== dir || name <= here.last) {
      throw invalid(`changes out of order: ${JSON.stringify(Buffer.from(path, "latin1").toString())}`);
    }
    here.last = name;
    if (kind === "directory") this.#open.push({ dir: path, last: "" });
  }
}
