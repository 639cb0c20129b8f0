/**
 * fsutil's protocol, the receiving side: the client tells its files, we ask for the contents that we want. `Stat`s come in the
 * order of their paths, with each directory before what is in it; that is held here, so that no name leads out of the tree.
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Packet_PacketType as Kind, type Packet, PacketSchema } from "#proto/docker/buildkit/fsutil_pb.js";
import { invalid } from "../../../base/errors.ts";
import type { DuplexCall } from "../../../base/grpc/grpc-duplex.ts";
import type { Raw } from "../../files/byte-paths.ts";

/** A file as its client tells it. */
export interface FileStat {
  readonly path: Raw;
  readonly kind: "file" | "directory" | "symlink" | "fifo" | "character-device" | "block-device";
  /** Permissions, with set-id and sticky bits. */
  readonly mode: number;
  readonly size: number;
  /** Nanoseconds. */
  readonly modified: bigint;
  /** Of a symbolic link its text; of a file the path of the earlier one that it is another name of. */
  readonly link: Raw;
  readonly device: { readonly major: number; readonly minor: number };
  readonly attributes: Readonly<Record<string, Uint8Array>>;
}

export interface Receiver {
  /** True: its content is wanted. */
  told(file: FileStat, id: number): boolean;
  /** The bytes are its own until it returns, or until what it returns is resolved. */
  data(id: number, bytes: Uint8Array): Promise<void> | undefined;
  /** The content is whole. */
  end(id: number): Promise<void> | undefined;
  /** All names are told. Gives those of which the content is wanted after all. */
  listed?(): readonly number[];
  onProgress?(bytes: number): void;
}

export async function receive(call: DuplexCall, receiver: Receiver): Promise<void> {
  const say = (packet: Partial<Pick<Packet, "type" | "id">>) =>
    call.write(toBinary(PacketSchema, create(PacketSchema, packet)));
  const order = new Order();
  let [next, wanted, received] = [0, 0, 0];
  let [listed, over] = [false, false];
  const ask = (id: number) => {
    wanted++;
    void say({ type: Kind.PACKET_REQ, id });
  };
  try {
    for await (const messages of call.received({ lent: true })) {
      for (const message of messages) {
        const packet = fromBinary(PacketSchema, message);
        received += message.length;
        switch (packet.type) {
          case Kind.PACKET_STAT: {
            if (!packet.stat) {
              listed = true;
              receiver.listed?.().forEach(ask);
              break;
            }
            const file = told(packet.stat);
            order.check(file);
            const id = next++;
            if (receiver.told(file, id) && file.kind === "file") ask(id);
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
  if (!over) throw invalid("the client ended the transfer of its files too early");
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

function told(stat: NonNullable<Packet["stat"]>): FileStat {
  const { mode } = stat;
  return {
    path: Buffer.from(stat.path).toString("latin1"),
    kind: kinds.find(([bit]) => has(mode, bit))?.[1] ?? "file",
    mode: extraBits.reduce((all, [bit, value]) => (has(mode, bit) ? all | value : all), mode & 0o777),
    size: Number(stat.size),
    modified: stat.modTime,
    link: Buffer.from(stat.linkname).toString("latin1"),
    device: { major: Number(stat.devmajor), minor: Number(stat.devminor) },
    attributes: Object.fromEntries(Object.entries(stat.xattrs).map(([name, value]) => [name, Buffer.from(value)])),
  };
}

/** Names that come out of order, or below what is no directory, are refused. */
class Order {
  /** The directories that we are in, with the last name told in each. */
  readonly #open: { readonly dir: Raw; last: Raw }[] = [{ dir: "", last: "" }];

  check({ path, kind }: FileStat): void {
    const parts = path.split("/");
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
