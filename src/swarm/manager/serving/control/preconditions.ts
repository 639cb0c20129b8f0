/** Preconditions shared by write requests: the expected object version and name uniqueness. */
import { type DescMessage, fromBinary, type MessageShape, toBinary } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { type ObjectKind, type ObjectOf, versionOf } from "../../../store/objects.ts";
import { NameConflict, type Transaction } from "../../../store/transaction.ts";
import { outOfSequence, rpcError } from "../../common/errors.ts";
import { isRolledBack } from "../../deciding/records/update-status.ts";

/**
 * Returns a complete, private copy of a message by serializing and parsing it. A malformed message throws here instead
 * of in a reconcile loop.
 */
export function canonicalMessage<S extends DescMessage>(schema: S, given: MessageShape<S>): MessageShape<S> {
  return fromBinary(schema, toBinary(schema, given));
}

/** The object at this version; throws "not found" or "update out of sequence". */
export function atVersion<K extends ObjectKind>(
  tx: Pick<Transaction, "get">,
  kind: K,
  id: string,
  version: bigint,
): ObjectOf<K> {
  const object = tx.get(kind, id);
  if (!object) throw rpcError("NotFound", `${kind} ${id} not found`);
  if (versionOf(object) !== version) throw outOfSequence();
  return object;
}

/**
 * Returns the service for an update by a client that read it at `version`. Docker rejects the update if anything in the
 * object has changed since, including fields that the managers write (addresses, update status), so fast scripts fail
 * at random. Only a concurrent spec change must be detected: `specVersion` is the version on which the current spec was
 * written, so a client that read a later version has seen that spec. A rollback restores an old `specVersion`, and
 * stores its own version in the update's status.
 */
export function atSpecVersion(tx: Pick<Transaction, "get">, id: string, version: bigint): Service {
  const service = tx.get("service", id);
  const written = service && isRolledBack(service) ? service.updateStatus?.rolledBackOn : service?.specVersion?.index;
  if (service && written !== undefined && written < version && version <= versionOf(service)) return service;
  return atVersion(tx, "service", id, version);
}

/** Awaits a transaction and converts a name conflict to Docker's error for this kind of object. */
export async function creating<T>(kind: string, name: string, work: Promise<T>): Promise<T> {
  try {
    return await work;
  } catch (error) {
    if (error instanceof NameConflict) {
      const prefix = kind === "service" ? "name conflicts with an existing object: " : "";
      throw rpcError("AlreadyExists", `${prefix}${kind} ${name} already exists`);
    }
    throw error;
  }
}
