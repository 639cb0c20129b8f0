/** The control API for secrets and configs. They are immutable except for their labels; a stack adds versions. */
import { create, equals } from "@bufbuild/protobuf";
import { type Config, ConfigSchema, type Secret, SecretSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ConfigSpec,
  ConfigSpecSchema,
  type SecretSpec,
  SecretSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { type Annotations, DriverSchema } from "#proto/docker/swarmkit/types_pb.js";
import { notFound } from "../../../../base/errors.ts";
import { swarmId } from "../../../../base/id.ts";
import { siteSecretProblem } from "../../../https/validate.ts";
import { nameOf } from "../../../status/names.ts";
import { internalSecret, internalSecrets, putInternalSecret, visibleObject } from "../../../store/internal-secrets.ts";
import type { ObjectOf } from "../../../store/objects.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import type { ControlApi } from "../../../types.ts";
import { outOfSequence, rpcError } from "../../common/errors.ts";
import { contentsInUse, contentUses } from "./content-uses.ts";
import { atVersion, canonicalMessage, creating } from "./preconditions.ts";
import { checkFileName } from "../../deciding/validation/specs.ts";
import { isFromOwnStack, type VersionedKind, versionName } from "./versions.ts";

export const MAX_SECRET_BYTES = 500 * 1024;
const MAX_CONFIG_BYTES = 1000 * 1024;

function newSecret(spec: SecretSpec): Secret {
  if (spec.driver) throw rpcError("Unimplemented", "secret drivers are not supported by skein yet");
  checkSize("secret", spec.data, MAX_SECRET_BYTES);
  return create(SecretSchema, { id: swarmId(), spec });
}

function newConfig(spec: ConfigSpec): Config {
  checkSize("config", spec.data, MAX_CONFIG_BYTES);
  return create(ConfigSchema, { id: swarmId(), spec });
}

type Half = Pick<
  ControlApi,
  | "secrets"
  | "secret"
  | "createSecret"
  | "updateSecret"
  | "removeSecret"
  | "internalSecrets"
  | "putInternalSecret"
  | "configs"
  | "config"
  | "createConfig"
  | "updateConfig"
  | "removeConfig"
  | "contentUses"
>;

export function dependencyApi(store: ObjectStore): Half {
  const get = <K extends "secret" | "config">(kind: K, id: string) => {
    const object = store.view.get(kind, id);
    if (!object) throw notFound(`${kind} ${id} not found`);
    return object;
  };
  const remove = (kind: "secret" | "config") => (id: string) =>
    store.updateForUser((tx) => {
      const object = tx.get(kind, id);
      if (!object) throw rpcError("NotFound", `could not find ${kind} ${id}`);
      const users = tx
        .all("service")
        .flatMap((service) => (contentsInUse(service, tx).includes(id) ? nameOf(service) : []));
      if (users.length > 0) {
        const noun = users.length === 1 ? "service" : "services";
        const name = object.spec?.annotations?.name;
        throw rpcError("InvalidArgument", `${kind} '${name}' is in use by the following ${noun}: ${users.join(", ")}`);
      }
      tx.remove(kind, id);
    });
  return {
    secrets: () => store.view.all("secret").filter(({ internal }) => !internal),
    secret: (id) => visibleObject(store.view, "secret", id),
    createSecret: async (given) => {
      const spec = canonicalMessage(SecretSpecSchema, given);
      const name = checkFileName(spec.annotations);
      const secret = newSecret(spec);
      await creating(
        "secret",
        name,
        store.updateForUser((tx) => tx.create("secret", secret)),
      );
      return get("secret", secret.id);
    },
    updateSecret: async (id, version, given) => {
      const spec = canonicalMessage(SecretSpecSchema, given);
      await store.updateForUser((tx) => {
        const stored = atVersion(tx, "secret", id, version);
        const problem = !hasContent(stored, spec) && siteSecretProblem(stored, spec.data, tx);
        if (problem) throw rpcError("InvalidArgument", problem);
        update(tx, "secret", stored, spec, () => newSecret(spec));
      });
      return get("secret", id);
    },
    removeSecret: remove("secret"),
    internalSecrets: (prefix) => internalSecrets(store.view, prefix),
    putInternalSecret: (name, data, version) =>
      store.updateForUser((tx) => {
        if (data) checkSize("secret", data, MAX_SECRET_BYTES);
        if (version !== undefined && version !== (internalSecret(tx, name)?.version ?? 0n)) throw outOfSequence();
        putInternalSecret(tx, name, data);
      }),
    configs: () => store.view.all("config"),
    config: (id) => store.view.get("config", id),
    createConfig: async (given) => {
      const spec = canonicalMessage(ConfigSpecSchema, given);
      const name = checkFileName(spec.annotations);
      const config = newConfig(spec);
      await creating(
        "config",
        name,
        store.updateForUser((tx) => tx.create("config", config)),
      );
      return get("config", config.id);
    },
    updateConfig: async (id, version, given) => {
      const spec = canonicalMessage(ConfigSpecSchema, given);
      await store.updateForUser((tx) =>
        update(tx, "config", atVersion(tx, "config", id, version), spec, () => newConfig(spec)),
      );
      return get("config", id);
    },
    removeConfig: remove("config"),
    contentUses: () => contentUses(store.view),
  };
}

function checkSize(kind: string, data: Uint8Array, max: number): void {
  if (data.length === 0 || data.length >= max) {
    throw rpcError("InvalidArgument", `${kind} data must be larger than 0 and less than ${max} bytes`);
  }
}

/** Whether the stored object already has the content of `given`. Omitted data counts as unchanged. */
export function hasContent({ spec }: Secret | Config, given: SecretSpec | ConfigSpec): boolean {
  const none = create(DriverSchema);
  return (
    spec !== undefined &&
    (given.data.length === 0 || Buffer.compare(spec.data, given.data) === 0) &&
    equals(DriverSchema, spec.templating ?? none, given.templating ?? none) &&
    !("driver" in given && given.driver)
  );
}

function annotated<T extends Secret | Config>(object: T, change: Partial<Annotations>, versionOf: string): T {
  const unusedSinceMs = versionOf === "" ? undefined : object.unusedSinceMs;
  return {
    ...object,
    versionOf,
    unusedSinceMs,
    spec: { ...object.spec, annotations: { ...object.spec?.annotations, ...change } },
  };
}

/**
 * Updates the labels, or adds a version if a stack sends new content. `fresh` validates it and builds the new object.
 */
function update<K extends VersionedKind>(
  tx: Transaction,
  kind: K,
  object: ObjectOf<K>,
  given: SecretSpec | ConfigSpec,
  fresh: () => ObjectOf<K>,
): void {
  const name = object.spec?.annotations?.name ?? "";
  const { labels = {}, name: givenName = "" } = given.annotations ?? {};
  if (hasContent(object, given) && ["", name].includes(givenName)) {
    tx.update(kind, annotated(object, { labels }, object.versionOf));
    return;
  }
  if (givenName !== name || given.data.length === 0 || !isFromOwnStack(object, labels)) {
    throw rpcError("InvalidArgument", "only updates to Labels are allowed");
  }
  // Reuse an earlier version with this content. After a rollback the services may use it, and a new ID would restart
  // them.
  const earlier = tx.all(kind).find((other) => other.versionOf === name && hasContent(other, given));
  tx.update(kind, annotated(object, { name: versionName(kind, name, tx) }, name));
  if (earlier) tx.update(kind, annotated(earlier, { name, labels }, ""));
  else tx.create(kind, fresh());
}
