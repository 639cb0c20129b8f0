import { once } from "node:events";
import { createServer, type Server } from "node:net";
import { hostSocket } from "../../src/kernel/sockets/socket.ts";
import type { NetNs } from "../../src/kernel/types.ts";

/** A TCP server in `ns`, whose connections allow half-open. With `early`, the address need not exist yet. */
export async function tcpListenerIn(
  ns: NetNs,
  address: string,
  port: number,
  options: { early?: boolean } = {},
): Promise<Server> {
  const { fd } = ns.run(() => hostSocket("tcp", address, port, options));
  const server = createServer({ allowHalfOpen: true }).listen({ fd });
  await once(server, "listening");
  return server;
}
