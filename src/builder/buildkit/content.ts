/** Accesses the client's OCI layout directories, which it serves as a containerd content store. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  Content,
  ReadContentRequestSchema,
  ReadContentResponseSchema,
  WriteAction,
  WriteContentRequestSchema,
} from "#proto/containerd/services/content/v1/content_pb.js";
import { notFound } from "../../base/errors.ts";
import { grpcCodeOf, methodPath, status } from "../../base/grpc/grpc.ts";
import { hexId } from "../../base/id.ts";
import { sha256 } from "../../runtime/images/content.ts";
import { mediaTypes } from "../../runtime/images/manifest.ts";
import { chunked } from "../../runtime/images/write.ts";
import type { BlobSink, BlobSource } from "../../runtime/types.ts";
import type { BuildSession } from "./sessions.ts";
import { readLimited } from "../../base/budget.ts";

/** Clients accept messages of at most 4 MiB. */
const CHUNK_BYTES = 1024 * 1024;
const MAX_DOCUMENT = 32 * 1024 * 1024;

/** Opens one of the client's stores. `store` is "oci:ID" for a context, or "local:DIRECTORY" for a cache. */
export function contentOf({ channel }: BuildSession, store: string, signal: AbortSignal): BlobSource & BlobSink {
  const metadata = { "buildkit-attachable-store-id": store };
  const options = { metadata, signal };

  async function* blob(digest: string): AsyncGenerator<Uint8Array> {
    const call = channel.call(methodPath(Content.method.read), options);
    await call.write(toBinary(ReadContentRequestSchema, create(ReadContentRequestSchema, { digest })));
    call.end();
    for await (const messages of call.received()) {
      for (const message of messages) yield fromBinary(ReadContentResponseSchema, message).data;
    }
  }

  async function has(digest: string): Promise<boolean> {
    try {
      await channel.unary(Content.method.info, { digest }, options);
      return true;
    } catch (error) {
      if (grpcCodeOf(error) === status.NOT_FOUND) return false;
      throw error;
    }
  }

  async function write(digest: string, size: number, source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>) {
    const call = channel.call(methodPath(Content.method.write), options);
    const answered = (async () => {
      for await (const _ of call.received());
    })();
    answered.catch(() => {});
    const ref = `skein-${hexId()}`;
    const say = (action: WriteAction, offset: number, data: Uint8Array = new Uint8Array()) =>
      call.write(
        toBinary(
          WriteContentRequestSchema,
          create(WriteContentRequestSchema, {
            action,
            ref,
            data,
            expected: digest,
            offset: BigInt(offset),
            total: BigInt(size),
          }),
        ),
      );
    let offset = 0;
    for await (const data of chunked(source, CHUNK_BYTES)) {
      await say(WriteAction.WRITE, offset, data);
      offset += data.length;
    }
    await say(WriteAction.COMMIT, offset);
    call.end();
    await answered.catch((error) => {
      if (grpcCodeOf(error) !== status.ALREADY_EXISTS) throw error;
    });
  }

  return {
    blob,
    has,
    async manifest(digest) {
      const bytes = await readLimited(blob(digest), MAX_DOCUMENT, `the manifest ${digest} is too large`);
      if (sha256(bytes) !== digest) throw notFound(`the content of ${digest} does not match its digest`);
      const { mediaType } = JSON.parse(bytes.toString("utf8")) as { mediaType?: unknown };
      return { bytes, digest, mediaType: typeof mediaType === "string" ? mediaType : mediaTypes.ociManifest };
    },
    putBlob: (blob, open) => write(blob.digest, blob.size, open()),
    async putManifest({ digest }, bytes) {
      if (!(await has(digest))) await write(digest, bytes.length, [bytes]);
    },
  };
}
