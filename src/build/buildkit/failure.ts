/** A failed build as BuildKit's clients want to hear it: with the place in the Dockerfile, which they show. */
import { create, toBinary } from "@bufbuild/protobuf";
import { StatusSchema } from "#proto/docker/buildkit/status_pb.js";
import { messageOf } from "../../base/errors.ts";
import { GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import { DockerfileError } from "../dockerfile/lines.ts";
import { BuildFailure } from "../failure.ts";

/** The Dockerfile of a build, as far as it was read. */
export interface SourceText {
  readonly name: string;
  readonly text: string;
}

interface Lines {
  readonly first: number;
  readonly last: number;
}

/** Lines around the place that clients may show. */
const AROUND = 6;
/** Headers carry it. */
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

/** Go's JSON of `errdefs.Source`. */
function sourceDetail({ name, text }: SourceText, { first, last }: Lines) {
  const all = text.split("\n");
  const shown = all.map((line, index) => (index + 1 >= first - AROUND && index < last + AROUND ? line : ""));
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
