/** Helpers that build findings: the obstacles and warnings that the checks before a conversion report. */
import type { Network, Node, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf, withoutRpcPrefix } from "../../base/errors.ts";
import type { TakeoverFinding } from "./types.ts";

const finding =
  (verdict: TakeoverFinding["verdict"]) =>
  (object: string, problem: string, remedy: string): TakeoverFinding => ({ verdict, object, problem, remedy });

export const refuse = finding("refuse");
export const confirm = finding("confirm");
export const warn = finding("warn");

export const unknownField = (object: string, field: string): TakeoverFinding =>
  confirm(object, `Skein does not know its field ${field}, and would ignore it`, "upgrade Skein, or do without it");

export const nameIn = ({
  id,
  spec,
}: Pick<Service | Network, "id"> & { spec?: { annotations?: { name: string } | undefined } | undefined }): string =>
  spec?.annotations?.name || id;

export const hostnameOf = ({ description, id }: Node): string => description?.hostname || id;

/** The message with which a validator of the daemon rejects something, if it does. */
export function rejection(validate: () => unknown): string | undefined {
  try {
    validate();
    return undefined;
  } catch (error) {
    return withoutRpcPrefix(messageOf(error));
  }
}
