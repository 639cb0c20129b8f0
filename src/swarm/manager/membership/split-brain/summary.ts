/** Summarizes a store, so that two managers can find out whether users have changed one of their copies. */
import { createHash } from "node:crypto";
import { type DescMessage, type MessageShape, toBinary } from "@bufbuild/protobuf";
import {
  ClusterSpecSchema,
  NetworkSpecSchema,
  NodeSpecSchema,
  ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { AnnotationsSchema, EncryptionKeySchema, JoinTokensSchema } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import type { StateSummary } from "./verdict.ts";

/**
 * Hashes what users configure. It leaves out what a swarm changes by itself: tasks, statuses, allocations and network
 * keys.
 */
export function summarizeState({ revision, view }: { readonly revision: bigint; readonly view: Reader }): StateSummary {
  const parts: string[] = [];
  const add = <S extends DescMessage>(id: string, schema: S, value: MessageShape<S> | undefined) => {
    const hash = createHash("sha256").update(value ? toBinary(schema, value) : "");
    parts.push(`${id} ${schema.name} ${hash.digest("hex")}`);
  };
  for (const { id, rootCa, spec, unlockKeys } of view.all("cluster")) {
    add(id, ClusterSpecSchema, spec);
    add(id, JoinTokensSchema, rootCa?.joinTokens);
    for (const key of unlockKeys) add(id, EncryptionKeySchema, key);
  }
  for (const { id, spec } of view.all("node")) add(id, NodeSpecSchema, spec);
  for (const { id, spec } of view.all("service")) add(id, ServiceSpecSchema, spec);
  for (const { id, spec } of view.all("network")) add(id, NetworkSpecSchema, spec);
  // The data of secrets and configs is immutable, so their IDs and annotations are enough. The leader writes
  // internal secrets by itself, so they are no sign of a user's change.
  for (const { id, spec } of [...view.all("secret").filter(({ internal }) => !internal), ...view.all("config")]) {
    add(id, AnnotationsSchema, spec?.annotations);
  }
  return { revision, digest: createHash("sha256").update(parts.sort().join("\n")).digest("hex") };
}
