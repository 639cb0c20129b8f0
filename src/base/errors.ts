/**
 * The error codes. Each maps to the HTTP status that Docker's Engine API uses for it. Messages are Docker's wherever
 * Docker has one.
 */
const catalogue = {
  invalid: 400,
  unauthorized: 401,
  forbidden: 403,
  notFound: 404,
  notAcceptable: 406,
  conflict: 409,
  notModified: 304,
  internal: 500,
  notImplemented: 501,
  /** The swarm's state prevents the request: this node is not a manager, the swarm is locked, or there is no quorum. */
  unavailable: 503,
} as const;

export type ErrorCode = keyof typeof catalogue;
export const errorCodes = Object.keys(catalogue) as readonly ErrorCode[];

export const codeOfStatus = (status: number | undefined): ErrorCode =>
  errorCodes.find((code) => catalogue[code] === status) ?? "internal";

/** An error with an `ErrorCode`. Throw it wherever a user may read the message. */
export class SkeinError extends Error {
  readonly code: ErrorCode;
  /** What the user can do about it, where the message does not say so. */
  readonly hint: string | undefined;

  constructor(code: ErrorCode, message: string, options: { hint?: string; cause?: unknown } = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause });
    this.name = "SkeinError";
    this.code = code;
    this.hint = options.hint;
  }

  get status(): number {
    return catalogue[this.code];
  }
}

export const invalid = (message: string) => new SkeinError("invalid", message);
export const notFound = (message: string) => new SkeinError("notFound", message);
export const conflict = (message: string) => new SkeinError("conflict", message);
export const forbidden = (message: string) => new SkeinError("forbidden", message);
export const unavailable = (message: string) => new SkeinError("unavailable", message);
/** The error for a Docker feature that Skein lacks. `what` names the option or call. */
export const notImplemented = (what: string) => new SkeinError("notImplemented", `skein does not support ${what} yet`);

/** The message of any thrown value. */
export function messageOf(thrown: unknown): string {
  const error = firstFailure(thrown);
  // Node reports a host whose addresses all failed as an AggregateError without a message.
  if (error instanceof AggregateError && error.message === "") return error.errors.map(messageOf).join("; ");
  if (!(error instanceof Error)) return String(error);
  // grpc-js puts the status before the peer's message, as in "2 UNKNOWN: ".
  return "details" in error ? error.message.replace(/^\d{1,2} [A-Z_]+: (?=.)/, "") : error.message;
}

/**
 * Unwraps the original error from the SuppressedError that `using` throws when disposal fails too, whose own message is
 * useless.
 */
export function firstFailure(error: unknown): unknown {
  return error instanceof SuppressedError ? firstFailure(error.suppressed) : error;
}

/** The `code` of a system error (`ENOENT`, `EEXIST`), if it is one. */
export function errnoOf(error: unknown): string | undefined {
  if (error instanceof Error && "code" in error && typeof error.code === "string") return error.code;
  return undefined;
}

/** Removes the prefix that Go gives gRPC errors. The Engine API keeps it, because Docker's clients match it. */
export const withoutRpcPrefix = (text: string): string => text.replace(/rpc error: code = \w+ desc = /g, "");
