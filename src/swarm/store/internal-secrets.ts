/**
 * Values that the managers keep for themselves, such as private keys. They are stored, encrypted and backed up like any
 * secret, but the Engine API does not show them and no task can use them. Unlike a user's secret, their data can change.
 */
import { create } from "@bufbuild/protobuf";
import { type Secret, SecretSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { swarmId } from "../../base/id.ts";
import type { Reader } from "./memory.ts";
import { type AnyObject, type ObjectKind, type ObjectOf, versionOf } from "./objects.ts";
import type { Transaction } from "./transaction.ts";

/** The name of a user's secret cannot contain a colon. */
const PREFIX = "skein:";

export interface InternalSecret {
  /** Starts with its owner, as in `https/account`. Names that differ only in case are the same. */
  readonly name: string;
  readonly data: Uint8Array;
  readonly version: bigint;
}

/** Undefined for a user's secret. */
export const internalNameOf = ({ internal, spec }: Secret): string | undefined =>
  internal ? spec?.annotations?.name.slice(PREFIX.length) : undefined;

export const isInternalSecret = (object: AnyObject): boolean => "internal" in object && object.internal;

/** Looks up an object for a user or a node, to whom internal secrets do not exist. */
export function visibleObject<K extends ObjectKind>(view: Reader, kind: K, id: string): ObjectOf<K> | undefined {
  const object = view.get(kind, id);
  return object && isInternalSecret(object) ? undefined : object;
}

const contentOf = (secret: Secret): InternalSecret => ({
  name: internalNameOf(secret) ?? "",
  data: secret.spec?.data ?? new Uint8Array(),
  version: versionOf(secret),
});

export function internalSecret(view: Reader, name: string): InternalSecret | undefined {
  const secret = view.byName("secret", PREFIX + name);
  return secret && contentOf(secret);
}

export const internalSecrets = (view: Reader, prefix: string): InternalSecret[] =>
  view
    .all("secret")
    .filter((secret) => internalNameOf(secret)?.startsWith(prefix))
    .map(contentOf);

/** Creates or replaces an internal secret. Without `data`, removes it if it exists. */
export function putInternalSecret(tx: Transaction, name: string, data: Uint8Array | undefined): void {
  const stored = tx.byName("secret", PREFIX + name);
  if (!data) {
    if (stored) tx.remove("secret", stored.id);
    return;
  }
  const spec = { annotations: { name: PREFIX + name }, data };
  const secret = create(SecretSchema, { id: stored?.id ?? swarmId(), internal: true, spec });
  if (stored) tx.update("secret", { ...secret, meta: stored.meta });
  else tx.create("secret", secret);
}
