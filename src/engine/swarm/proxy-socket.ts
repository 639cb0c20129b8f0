/** Connects to an abstract socket of an HTTPS proxy, which exists only in its container's network namespace. */
import { connect, type Socket } from "node:net";
import { openNetNs } from "../../kernel/netns.ts";

/** HAProxy pads the name to the size of `sun_path`. */
export const abstractPath = (name: string): string => `\0${name}`.padEnd(108, "\0");

export function connectToProxy(pid: number, name: string, signal: AbortSignal): Socket {
  using ns = openNetNs(`/proc/${pid}/ns/net`);
  // A Unix socket is created and connected before the call returns.
  return ns.run(() => connect({ path: abstractPath(name), signal }));
}
