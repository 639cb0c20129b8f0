/**
 * A one-off is the temporary service behind `skein compose run`. It runs one command with another service's settings.
 * This module is pure.
 */
import type { Annotations } from "#proto/docker/swarmkit/types_pb.js";
import { labelValue } from "../../base/labels/values.ts";
import { ONE_OFF_LABEL } from "../../base/policy/identity.ts";

/** The name of the service that a one-off stands in for; "" for any other service. */
export const oneOffOrigin = (annotations: Annotations | undefined): string => annotations?.labels[ONE_OFF_LABEL] ?? "";

export const isOneOff = (annotations: Annotations | undefined): boolean => oneOffOrigin(annotations) !== "";

/** Whether the command starts only once a client has attached, so that none of its output is lost. */
export const awaitsClient = (annotations: Annotations | undefined): boolean =>
  isOneOff(annotations) && labelValue(annotations?.labels, "skein.run.attach") === "true";
