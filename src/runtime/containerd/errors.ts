/** Translates containerd's gRPC errors to `SkeinError`s. */
import { conflict, invalid, notFound, SkeinError, unavailable } from "../../base/errors.ts";
import { grpcCodeOf, grpcMessageOf, status } from "../../base/grpc/grpc.ts";
import { toRuncError } from "../crun-errors.ts";

const isNotFound = (error: unknown): boolean => grpcCodeOf(error) === status.NOT_FOUND;
export const isAlreadyExists = (error: unknown): boolean => grpcCodeOf(error) === status.ALREADY_EXISTS;

/** Resolves to undefined if containerd responds with NOT_FOUND. */
export async function ifFound<T>(promise: Promise<T>): Promise<T | undefined> {
  try {
    return await promise;
  } catch (error) {
    if (isNotFound(error)) return undefined;
    throw error;
  }
}

/** For cleanup, where NOT_FOUND means success. */
export async function ignoreNotFound(promise: Promise<unknown>): Promise<void> {
  await ifFound(promise);
}

/** Fragments of runc errors caused by the user's command rather than the engine. Docker responds to these with 400. */
const usersFault = [
  "executable file not found",
  "no such file or directory",
  "permission denied",
  "is a directory",
  "not a directory",
  "exec format error",
  "system cannot find the file",
];

/** Converts a failed containerd call to a user-facing error. A `SkeinError` is returned unchanged. */
export function translate(error: unknown, what?: string): unknown {
  if (error instanceof SkeinError) return error;
  const code = grpcCodeOf(error);
  if (code === undefined) return error;
  const message = what ? `${what}: ${grpcMessageOf(error)}` : grpcMessageOf(error);
  switch (code) {
    case status.NOT_FOUND:
      return notFound(message);
    case status.ALREADY_EXISTS:
    case status.FAILED_PRECONDITION:
      return conflict(message);
    case status.INVALID_ARGUMENT:
      return invalid(message);
    case status.DEADLINE_EXCEEDED:
    case status.UNAVAILABLE:
      return unavailable(`containerd does not respond: ${message}`);
    default:
      return new SkeinError("internal", message, { cause: error });
  }
}

/** Like `translate`, for starting `command`. As in Docker, an invalid command is a client error (400). */
export function translateStart(error: unknown, command: string): unknown {
  const code = grpcCodeOf(error);
  if (code === undefined) return error;
  // The CLI exits with 126 only for "permission denied", so Docker adds that to runc's error for a directory.
  const message = toRuncError(grpcMessageOf(error), command).replace(
    /exec: ".*": is a directory/,
    "$&: permission denied",
  );
  const lower = message.toLowerCase();
  // containerd's Go client appends the name of the status code, so Docker's messages include it.
  const text = code === status.UNKNOWN && !lower.endsWith(": unknown") ? `${message}: unknown` : message;
  if (code === status.UNKNOWN && usersFault.some((part) => lower.includes(part))) return invalid(text);
  const translated = translate(error);
  return translated instanceof SkeinError && translated.code === "internal"
    ? new SkeinError("internal", text, { cause: error })
    : translated;
}

/** Whether a call failed in a way that leaves its outcome unknown. */
export function isTimeout(error: unknown): boolean {
  const code = grpcCodeOf(error);
  return code === status.UNAVAILABLE || code === status.DEADLINE_EXCEEDED || code === status.CANCELLED;
}
