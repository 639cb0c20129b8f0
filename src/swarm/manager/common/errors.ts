/** Errors in the format of a Docker manager. Scripts and libraries match on these texts. */
import { SkeinError } from "../../../base/errors.ts";
import { rpcText } from "../../../base/grpc/rpc-error.ts";

const codes = {
  InvalidArgument: "invalid",
  NotFound: "notFound",
  AlreadyExists: "conflict",
  PermissionDenied: "forbidden",
  FailedPrecondition: "invalid",
  Unimplemented: "notImplemented",
  Internal: "internal",
  Unknown: "internal",
} as const;

/** "rpc error: code = InvalidArgument desc = …", with the HTTP status Docker gives it. */
export function rpcError(code: keyof typeof codes, description: string): SkeinError {
  return new SkeinError(codes[code], rpcText(code, description));
}

export const outOfSequence = () => rpcError("Unknown", "update out of sequence");
