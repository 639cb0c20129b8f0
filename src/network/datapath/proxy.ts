/**
 * PROXY protocol v2 for one published port of one task: prefixes each connection with a header that identifies the
 * client (HAProxy's proxy-protocol.txt, section 2.2).
 *
 * A connection follows the routing mesh (mesh-task.ts) into the task's namespace, where the published port is DNATed to
 * a socket of the daemon instead of the target port. The peer is the client, or the entry node if it masqueraded. The
 * daemon opens a second connection to the task's ingress address inside the namespace, sends the header, and copies
 * data between the two. Replies take the mesh's return path, because the first connection has its marks.
 *
 * The mesh cannot preserve the address of an IPv6 client. The entry node's daemon proxies it (relay.ts) and sends the
 * header itself, from ingress_sbox to a second socket here (`acceptProxyPort`) that adds none. Only Skein entry nodes
 * can reach that socket.
 *
 * All of this runs in the userland proxy's thread and does not block the event loop. The target port is closed on the
 * ingress network, so headers cannot be forged. Unlike NATed connections, these close when the daemon exits.
 */
import type { Logger } from "../../base/log.ts";
import { duplicate } from "../../kernel/sockets/epoll.ts";
import { listeningSocketIn } from "../../kernel/sockets/socket.ts";
import type { NetNs } from "../../kernel/types.ts";
import { type ProxiedListener, userlandProxy } from "../userland-proxy/proxy.ts";

export interface ProxyOptions {
  /** The task's namespace. */
  readonly ns: NetNs;
  /** The task's IPv4 address on the ingress network. It need not be assigned yet. */
  readonly address: string;
  readonly publishedPort: number;
  readonly targetPort: number;
  readonly log: Logger;
  /** The limit on concurrent connections; further clients wait. */
  readonly maxClients?: number;
}

export interface ProxiedPort extends Disposable {
  /** The port to which the published port must be DNATed. */
  readonly port: number;
  /** The port for connections that already have a header. */
  readonly acceptProxyPort: number;
}

export function openProxy(options: ProxyOptions): ProxiedPort {
  const { ns, address, publishedPort, targetPort, maxClients } = options;
  const log = options.log.with({ publishedPort });
  const open: ProxiedListener[] = [];
  const listen = (header: boolean): number => {
    const { fd, port } = listeningSocketIn(ns, address, 0);
    const destination = header ? { address, port: publishedPort } : undefined;
    const route = { ns: duplicate(ns.fd), address, port: targetPort, header: destination };
    open.push(userlandProxy().listen({ fd, route, maxClients, log }));
    return port;
  };
  const close = () => {
    for (const listener of open.splice(0)) listener.close("reset");
  };
  try {
    return { port: listen(true), acceptProxyPort: listen(false), [Symbol.dispose]: close };
  } catch (error) {
    close();
    throw error;
  }
}
