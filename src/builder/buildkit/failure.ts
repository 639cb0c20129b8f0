/** Converts a build failure to BuildKit's gRPC error, with the Dockerfile location that clients display. */
import { create, toBinary } from "@bufbuild/protobuf";
import { StatusSchema } from "#proto/docker/buildkit/status_pb.js";
import { messageOf } from "../../base/errors.ts";
import { GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import { DockerfileError } from "../dockerfile/lines.ts";
import { BuildFailure } from "../failure.ts";

/** The Dockerfile of a build, if it has been read. */
export interface SourceText {
  readonly name: string;
  readonly text: string;
}

interface Lines {
  readonly first: number;
  readonly last: number;
}

/** Number of context lines that clients may display around the location. */
const CONTEXT_LINES = 6;
/** The source is sent in headers, so its size is limited. */
const MAX_SOURCE = 16 * 1024;

export function failureOf(error: unknown, source: SourceText | undefined): GrpcError {
  if (error instanceof GrpcError && error.status) return error;
  const message = messageOf(error);
  const line = error instanceof DockerfileError ? error.line : undefined;
  const lines = error instanceof BuildFailure ? error.lines : line ? { first: line, last: line } : undefined;
  const code = grpcCodeOf(error) ?? status.UNKNOWN;
  const details = lines && source ? [sourceDetail(source, lines)] : [];
  return new GrpcError(code, message, toBinary(StatusSchema, create(StatusSchema, { code, message, details })));
}

/** Encodes the location as BuildKit's `errdefs.Source`. Distant lines are blanked, to keep the error small. */
function sourceDetail({ name, text }: SourceText, { first, last }: Lines) {
  const all = text.split("\n");
  const shown = all.map((line, index) =>
    index + 1 >= first - CONTEXT_LINES && index < last + CONTEXT_LINES ? line : "",
  );
  const data = Buffer.from(shown.join("\n"));
  const ranges = Array.from({ length: last - first + 1 }, (_, index) => ({
    start: { line: first + index },
    end: { line: first + index },
  }));
  const info = {
    filename: name,
    data: data.length > MAX_SOURCE ? "" : data.toString("base64"),
    language: "Dockerfile",
  };
  return {
    typeUrl: "github.com/moby/buildkit/errdefs.Source+json",
    value: Buffer.from(JSON.stringify({ info, ranges })),
  };
}
