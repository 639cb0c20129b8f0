/**
 * Represents a finished result as an LLB definition. A client that builds one target on top of another passes the first
 * result's definition back unchanged in its second request.
 */

import { createHash } from "node:crypto";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { type Definition, DefinitionSchema, OpSchema } from "#proto/docker/buildkit/ops_pb.js";

const SCHEME = "skein-result://";

export function definitionOf(id: string): Definition {
  const source = toBinary(OpSchema, create(OpSchema, { op: { case: "source", value: { identifier: SCHEME + id } } }));
  const digest = `sha256:${createHash("sha256").update(source).digest("hex")}`;
  const result = toBinary(OpSchema, create(OpSchema, { inputs: [{ digest }] }));
  return create(DefinitionSchema, { def: [source, result], metadata: { [digest]: {} } });
}

/** Returns the ID in a definition from `definitionOf`, or undefined for any other definition. */
export function resultIdOf({ def }: Definition): string | undefined {
  const [source, ...more] = def.map((bytes) => fromBinary(OpSchema, bytes)).filter(({ op }) => op.case !== undefined);
  if (source?.op.case !== "source" || more.length > 0) return undefined;
  const { identifier } = source.op.value;
  return identifier.startsWith(SCHEME) ? identifier.slice(SCHEME.length) : undefined;
}
