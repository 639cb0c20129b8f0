/** The failure of a gRPC call as Go prints it: scripts and libraries match on these texts of dockerd's. */
import { messageOf } from "../errors.ts";
import { grpcCodeOf, grpcMessageOf, status } from "./grpc.ts";

/** Go's words for a connection that could not be made. */
const dialErrors: Record<string, string> = {
  ECONNREFUSED: "connection refused",
  EHOSTUNREACH: "no route to host",
  ENETUNREACH: "network is unreachable",
  ETIMEDOUT: "connection timed out",
};

/** `code` by its name in Go: "InvalidArgument". */
export const rpcText = (code: string, description: string): string => `rpc error: code = ${code} desc = ${description}`;

/** "rpc error: code = NotFound desc = network x not found"; errors without a gRPC code by their message. */
export function rpcErrorText(error: unknown): string {
  const code = grpcCodeOf(error);
  const name = code === undefined ? undefined : status[code];
  return name === undefined ? messageOf(error) : rpcText(goName(name), description(grpcMessageOf(error)));
}

/** INVALID_ARGUMENT is InvalidArgument in Go; one code is spelt otherwise there. */
function goName(name: string): string {
  if (name === "CANCELLED") return "Canceled";
  return name
    .split("_")
    .map((word) => `${word[0]}${word.slice(1).toLowerCase()}`)
    .join("");
}

function description(text: string): string {
  const lost = /Last error: (?:Error: )?(.*?)\. Resolution note/.exec(text)?.[1];
  if (lost === undefined) return text;
  const [, code = "", addr] = /^connect (E[A-Z]+) (\S+)/.exec(lost) ?? [];
  const words = dialErrors[code];
  const reason = words && addr ? `transport: Error while dialing: dial tcp ${addr}: connect: ${words}` : lost;
  return `connection error: desc = "${reason}"`;
}
