/** The kinds of objects in the store, their protobuf schemas and shared helpers. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { timestampFromMs, timestampMs } from "@bufbuild/protobuf/wkt";
import {
  type Cluster,
  ClusterSchema,
  type Config,
  ConfigSchema,
  MetaSchema,
  type Network,
  NetworkSchema,
  type Node,
  NodeSchema,
  type PinRecord,
  PinRecordSchema,
  type Secret,
  SecretSchema,
  type Service,
  ServiceSchema,
  type SlotRecord,
  SlotRecordSchema,
  type Task,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { VersionSchema } from "#proto/docker/swarmkit/types_pb.js";

export interface ObjectTypes {
  cluster: Cluster;
  node: Node;
  network: Network;
  service: Service;
  task: Task;
  secret: Secret;
  config: Config;
  pin: PinRecord;
  slot: SlotRecord;
}

export type ObjectKind = keyof ObjectTypes;
export type ObjectOf<K extends ObjectKind> = ObjectTypes[K];
export type AnyObject = ObjectTypes[ObjectKind];

export const objectKinds = [
  "cluster",
  "node",
  "network",
  "service",
  "task",
  "secret",
  "config",
  "pin",
  "slot",
] as const satisfies ObjectKind[];

const schemas = {
  cluster: ClusterSchema,
  node: NodeSchema,
  network: NetworkSchema,
  service: ServiceSchema,
  task: TaskSchema,
  secret: SecretSchema,
  config: ConfigSchema,
  pin: PinRecordSchema,
  slot: SlotRecordSchema,
} as const;

/** True for the name of a kind. */
export function isKind(text: string): text is ObjectKind {
  return Object.hasOwn(schemas, text);
}

/** The object's bytes as they are stored. */
export function encode<K extends ObjectKind>(kind: K, object: ObjectOf<K>): Uint8Array {
  return toBinary(schemas[kind] as never, object as never);
}

/** Reads stored bytes; `version` is the revision at which they were written. */
export function decodeObject<K extends ObjectKind>(kind: K, bytes: Uint8Array, version: bigint): ObjectOf<K> {
  const object = fromBinary(schemas[kind] as never, bytes) as ObjectOf<K>;
  return withVersion(object, version);
}

/** The object's version; 0 for one that was never stored. */
export function versionOf(object: AnyObject): bigint {
  return object.meta?.version?.index ?? 0n;
}

/** A copy that carries this version. */
export function withVersion<T extends AnyObject>(object: T, index: bigint): T {
  const meta = object.meta ?? create(MetaSchema);
  return { ...object, meta: { ...meta, version: create(VersionSchema, { index }) } };
}

/**
 * A copy with its creation or update time set to `now`. A new object retains a creation time that is later than `now`.
 */
export function stamped<T extends AnyObject>(object: T, now: number, version: bigint, created: boolean): T {
  const time = timestampFromMs(now);
  const given = object.meta?.createdAt;
  const later = given && timestampMs(given) > now ? given : time;
  const meta = create(MetaSchema, {
    version: { index: version },
    createdAt: created ? later : (given ?? time),
    updatedAt: time,
  });
  return { ...object, meta };
}

/** The name by which the object is indexed, lower case; undefined when it has none. */
export function storedNameOf(kind: ObjectKind, object: AnyObject): string | undefined {
  if (kind === "task" || kind === "pin" || kind === "slot") return undefined;
  const spec = (object as Exclude<AnyObject, Task | PinRecord | SlotRecord>).spec;
  return spec?.annotations?.name.toLowerCase() || undefined;
}
