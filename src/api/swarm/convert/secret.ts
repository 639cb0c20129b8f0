/** Converts secrets and configs. They differ in whether their data is returned. */
import { create } from "@bufbuild/protobuf";
import type { Config, Secret } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type ConfigSpec,
  ConfigSpecSchema,
  type SecretSpec,
  SecretSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { type Decoded, struct } from "../../../base/go-json.ts";
import {
  annotationFields,
  annotationsToJson,
  annotationsToProto,
  driver,
  driverToJson,
  driverToProto,
  metaToJson,
} from "./common.ts";
import { bytesToJson, ptr } from "./render.ts";
import { base64, unsupportedField } from "./shapes.ts";

export const secretSpec = struct({
  ...annotationFields,
  Data: base64,
  Driver: unsupportedField("secret drivers", driver),
  Templating: driver,
});
export const configSpec = struct({ ...annotationFields, Data: base64, Templating: driver });

export function secretSpecToProto(json: Decoded<typeof secretSpec>): SecretSpec {
  return create(SecretSpecSchema, {
    annotations: annotationsToProto(json),
    data: json.Data,
    templating: driverToProto(json.Templating),
  });
}

export function configSpecToProto(json: Decoded<typeof configSpec>): ConfigSpec {
  return create(ConfigSpecSchema, {
    annotations: annotationsToProto(json),
    data: json.Data,
    templating: driverToProto(json.Templating),
  });
}

/** Omits the data, which managers only send to the tasks that use the secret. */
export function secretToJson(secret: Secret) {
  return {
    ...metaToJson(secret.id, secret.meta),
    Spec: {
      ...annotationsToJson(secret.spec?.annotations),
      Driver: ptr(secret.spec?.driver, driverToJson),
      Templating: ptr(secret.spec?.templating, driverToJson),
    },
  };
}

export function configToJson(config: Config, withData = true) {
  return {
    ...metaToJson(config.id, config.meta),
    Spec: {
      ...annotationsToJson(config.spec?.annotations),
      Data: ptr(withData ? config.spec?.data : undefined, bytesToJson),
      Templating: ptr(config.spec?.templating, driverToJson),
    },
  };
}
