/** Formats gRPC errors as Go prints them, because scripts and libraries match these dockerd messages. */
import { messageOf } from "../errors.ts";
import { grpcCodeOf, grpcMessageOf, status } from "./grpc.ts";

/** Go's messages for failed connection attempts. */
const dialErrors: Record<string, string> = {
  ECONNREFUSED: "connection refused",
  EHOSTUNREACH: "no route to host",
  ENETUNREACH: "network is unreachable",
  ETIMEDOUT: "connection timed out",
};

/** `code` is the Go name of the status, such as "InvalidArgument". */
export const rpcText = (code: string, description: string): string => `rpc error: code = ${code} desc = ${description}`;

/**
 * Returns a text such as "rpc error: code = NotFound desc = network x not found", or the plain message if the error has
 * no gRPC code.
 */
export function rpcErrorText(error: unknown): string {
  const code = grpcCodeOf(error);
  const name = code === undefined ? undefined : status[code];
  return name === undefined ? messageOf(error) : rpcText(goName(name), description(grpcMessageOf(error)));
}

/** Converts INVALID_ARGUMENT to InvalidArgument. Go spells one code differently. */
function goName(name: string): string {
  if (name === "CANCELLED") return "Canceled";
  return name
    .split("_")
    .map((word) => `${word[0]}${word.slice(1).toLowerCase()}`)
    .join("");
}

/** Rewrites a connection error of grpc-js in Go's words. Other messages are unchanged. */
function description(text: string): string {
  const lost = /Last error: (?:Error: )?(.*?)\. Resolution note/.exec(text)?.[1];
  if (lost === undefined) return text;
  const [, code = "", addr] = /^connect (E[A-Z]+) (\S+)/.exec(lost) ?? [];
  const dialError = dialErrors[code];
  const reason = dialError && addr ? `transport: Error while dialing: dial tcp ${addr}: connect: ${dialError}` : lost;
  return `connection error: desc = "${reason}"`;
}
