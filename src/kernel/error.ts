/** The error type of system calls, netlink requests and libnftables. */
import { getSystemErrorName } from "node:util";

/** The symbolic name of an errno value: 17 → "EEXIST". */
function errnoName(errno: number): string {
  // libuv calls it ENOTSUP, a name that the kernel does not use.
  if (errno === 95) return "EOPNOTSUPP";
  try {
    return getSystemErrorName(-errno);
  } catch {
    return `E${errno}`;
  }
}

/**
 * An error from the kernel or libnftables. `code` is the errno name, as in Node's system errors, so `errnoOf` reads
 * both. `operation` is what was attempted. `detail` is the netlink extended ACK or nft's message, or "" if there is
 * none.
 */
export class KernelError extends Error {
  readonly code: string;
  readonly operation: string;
  readonly detail: string;

  constructor(code: string | number, operation: string, detail = "") {
    const name = typeof code === "number" ? errnoName(code) : code;
    super(detail ? `${operation}: ${name}: ${detail}` : `${operation}: ${name}`);
    this.name = "KernelError";
    this.code = name;
    this.operation = operation;
    this.detail = detail;
  }
}
