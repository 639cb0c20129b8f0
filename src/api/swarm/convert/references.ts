/** Converts a container's references to secrets and configs between Docker's JSON and SwarmKit's messages. */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type {
  ConfigReference,
  ConfigReferenceSchema,
  FileTarget,
  SecretReference,
  SecretReferenceSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { invalid } from "../../../base/errors.ts";
import { int, optional, type Decoded, str, struct } from "../../../base/go-json.ts";
import { uint32 } from "./common.ts";
import { marker } from "./shapes.ts";

const fileTarget = struct({ Name: str, UID: str, GID: str, Mode: int });
export const secretReference = struct({ File: optional(fileTarget), SecretID: str, SecretName: str });
export const configReference = struct({
  File: optional(fileTarget),
  Runtime: marker,
  ConfigID: str,
  ConfigName: str,
});

const fileToProto = (file: Decoded<typeof fileTarget>) => ({
  name: file.Name,
  uid: file.UID,
  gid: file.GID,
  mode: uint32(file.Mode, "File.Mode"),
});

const fileToJson = (file: FileTarget) => ({ Name: file.name, UID: file.uid, GID: file.gid, Mode: file.mode });

export function secretReferenceToProto(
  json: Decoded<typeof secretReference>,
): MessageInitShape<typeof SecretReferenceSchema> {
  if (!json.File) throw invalid("malformed secret reference: a target file must be given");
  return {
    secretId: json.SecretID,
    secretName: json.SecretName,
    target: { case: "file", value: fileToProto(json.File) },
  };
}

export function configReferenceToProto(
  json: Decoded<typeof configReference>,
): MessageInitShape<typeof ConfigReferenceSchema> {
  if (!json.File && !json.Runtime) throw invalid("invalid Config: either File or Runtime should be set");
  if (json.File && json.Runtime) throw invalid("invalid Config: cannot specify both File and Runtime");
  return {
    configId: json.ConfigID,
    configName: json.ConfigName,
    target: json.File ? { case: "file", value: fileToProto(json.File) } : { case: "runtime", value: {} },
  };
}

/** Returns a list for `flatMap`. It is empty if the target is not a file, because Docker omits such a reference. */
export function secretReferenceToJson(proto: SecretReference) {
  if (proto.target.case !== "file") return [];
  return [{ File: fileToJson(proto.target.value), SecretID: proto.secretId, SecretName: proto.secretName }];
}

interface ConfigReferenceOut {
  readonly File?: ReturnType<typeof fileToJson>;
  readonly Runtime?: Record<string, never>;
  readonly ConfigID: string;
  readonly ConfigName: string;
}

export function configReferenceToJson(proto: ConfigReference): ConfigReferenceOut[] {
  const ids = { ConfigID: proto.configId, ConfigName: proto.configName };
  if (proto.target.case === "runtime") return [{ Runtime: {}, ...ids }];
  if (proto.target.case === "file") return [{ File: fileToJson(proto.target.value), ...ids }];
  return [];
}
