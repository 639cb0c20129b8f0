/**
 * The sending side of fsutil's protocol: lists a directory in name order, then sends the contents that the receiver
 * requests.
 */

import { create, fromBinary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { Packet_PacketType as Kind, PacketSchema } from "#proto/docker/buildkit/fsutil_pb.js";
import { createBulkYielder } from "../../../base/bulk.ts";
import { invalid, messageOf } from "../../../base/errors.ts";
import type { DuplexCall } from "../../../base/grpc/grpc-duplex.ts";
import { settledPath, type Raw, rawChild } from "../../../runtime/paths/byte-paths.ts";
import type { Node, Tree } from "../../../runtime/paths/tree.ts";
import { createReadStream, readFileSync, readRawLink, type Stats } from "../../../runtime/paths/calls.ts";

/**
 * Files up to this size are read synchronously. Larger ones are read in chunks, each costing a thread pool round trip.
 */
const SMALL = 1024 * 1024;
/** Clients accept messages of at most 4 MiB. */
const CHUNK_BYTES = 3 * 1024 * 1024;

export async function sendFiles(call: DuplexCall, tree: Tree, onProgress: (bytes: number) => void): Promise<void> {
  const files: Node[] = [];
  let sent = 0;
  const maybeYield = createBulkYielder();
  const say = async (packet: MessageInitShape<typeof PacketSchema>): Promise<void> => {
    await maybeYield();
    const bytes = toBinary(PacketSchema, create(PacketSchema, packet));
    sent += bytes.length;
    onProgress(sent);
    await call.write(bytes);
  };
  const sendListing = async (): Promise<void> => {
    for (const { path, node, first } of walk(tree)) {
      files.push(node);
      await say({ type: Kind.PACKET_STAT, stat: statOf(path, node, first) });
    }
    await say({ type: Kind.PACKET_STAT });
  };
  const content = async (id: number): Promise<void> => {
    const file = files[id];
    if (!file?.stat.isFile()) throw invalid(`invalid file id ${id}`);
    const at = settledPath(file.at);
    const pieces = file.stat.size <= SMALL ? [readFileSync(at)] : createReadStream(at, { highWaterMark: CHUNK_BYTES });
    for await (const data of pieces) if (data.length > 0) await say({ type: Kind.PACKET_DATA, id, data });
    await say({ type: Kind.PACKET_DATA, id });
  };
  const listing = sendListing();
  listing.catch(() => call.cancel());
  for await (const messages of call.received()) {
    for (const message of messages) {
      const packet = fromBinary(PacketSchema, message);
      if (packet.type === Kind.PACKET_REQ) await content(packet.id);
      else if (packet.type === Kind.PACKET_ERR) throw invalid(Buffer.from(packet.data).toString("utf8"));
      else if (packet.type === Kind.PACKET_FIN) {
        await listing;
        await say({ type: Kind.PACKET_FIN });
        call.end();
      }
    }
  }
  await listing.catch((error) => {
    throw invalid(`failed to send the result: ${messageOf(error)}`);
  });
}

interface Found {
  readonly path: Raw;
  readonly node: Node;
  /** For a hard link, the path under which the file was first listed. */
  readonly first: Raw;
}

function* walk(tree: Tree): Generator<Found> {
  const seen = new Map<string, Raw>();
  const below = function* (dir: Node, above: Raw): Generator<Found> {
    for (const name of tree.names(dir)) {
      const node = tree.child(dir, name);
      if (!node) continue;
      const path = rawChild(above, name);
      const { dev, ino, nlink } = node.stat;
      const first = nlink > 1 && node.stat.isFile() ? (seen.get(`${dev} ${ino}`) ?? "") : "";
      seen.set(`${dev} ${ino}`, first || path);
      yield { path, node, first };
      if (node.stat.isDirectory()) yield* below(node, path);
    }
  };
  yield* below(tree.root, "");
}

/** Converts the mode to Go's os.FileMode. */
function modeOf(stat: Stats): number {
  const kind =
    (stat.isDirectory() ? 2 ** 31 : 0) +
    (stat.isSymbolicLink() ? 2 ** 27 : 0) +
    (stat.isBlockDevice() || stat.isCharacterDevice() ? 2 ** 26 : 0) +
    (stat.isFIFO() ? 2 ** 25 : 0) +
    (stat.isCharacterDevice() ? 2 ** 21 : 0);
  const extra =
    (stat.mode & 0o4000 ? 2 ** 23 : 0) + (stat.mode & 0o2000 ? 2 ** 22 : 0) + (stat.mode & 0o1000 ? 2 ** 20 : 0);
  return kind + extra + (stat.mode & 0o777);
}

function statOf(path: Raw, { at, stat }: Node, first: Raw) {
  const link = stat.isSymbolicLink() ? readRawLink(settledPath(at)) : first;
  const device = stat.isBlockDevice() || stat.isCharacterDevice() ? stat.rdev : 0;
  return {
    path: Buffer.from(path, "latin1"),
    mode: modeOf(stat),
    uid: stat.uid,
    gid: stat.gid,
    size: BigInt(stat.isFile() && first === "" ? stat.size : 0),
    modTime: BigInt(Math.round(stat.mtimeMs * 1e6)),
    linkname: Buffer.from(link, "latin1"),
    devmajor: BigInt((device >> 8) & 0xfff),
    devminor: BigInt((device & 0xff) | ((device >> 12) & 0xfff00)),
  };
}
