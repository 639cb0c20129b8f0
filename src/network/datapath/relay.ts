/**
 * Proxies a published port for clients that cannot be NATed: IPv6 clients of IPv4-only containers, and local programs
 * that use [::1]. This is the equivalent of Docker's userland proxy. The listening socket also reserves the port. A
 * socket that only reserved it would accept clients and never respond, so `curl localhost`, which tries ::1 first,
 * would hang.
 *
 * The container sees the host's address, because the client's address is in the other family.
 */
import dgram from "node:dgram";
import net from "node:net";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { hostSocket } from "../../kernel/sockets/socket.ts";
import type { NetNs } from "../../kernel/types.ts";
import { userlandProxy } from "../userland-proxy/proxy.ts";
import type { ProxyTarget, ProxyEndpoint } from "../userland-proxy/types.ts";

/** A target for one UDP client, reached from another namespace. */
export interface DatagramRoute extends ProxyEndpoint {
  readonly ns: NetNs;
  readonly isGone: () => boolean;
}

export interface RelayOptions {
  readonly protocol: "tcp" | "udp";
  /** "::" for every IPv6 address. */
  readonly address: string;
  readonly port: number;
  /** Returns the target in the daemon's namespace; called for each client. Undefined rejects the client. */
  readonly target: () => { readonly address: string; readonly port: number } | undefined;
  /** TCP only: returns an alternative route for this client, if any. */
  readonly routeOf?: ((client: ProxyEndpoint, at: ProxyEndpoint) => ProxyTarget | undefined) | undefined;
  /** UDP only: the same. */
  readonly datagramRouteOf?: ((client: string) => DatagramRoute | undefined) | undefined;
  /** Connections stay open after the relay is closed, until one side closes them. */
  readonly lingers?: boolean;
  readonly log: Logger;
  readonly clock?: Clock;
}

export interface Relay extends AsyncDisposable {
  readonly port: number;
}

/** The limit on concurrent UDP clients. Datagrams from further clients are dropped. */
const MAX_UDP_CLIENTS = 1024;
/** A UDP client expires after this idle time, as in Docker's proxy. */
const UDP_IDLE_MS = 90_000;

/** Throws EADDRINUSE or a similar error if the port cannot be bound. */
export function openRelay(options: RelayOptions): Relay {
  return options.protocol === "tcp" ? relayTcp(options) : relayUdp(options);
}

/** Runs in the userland proxy's thread, which requests a route for each client. */
function relayTcp({ address, target, routeOf, lingers, log, ...options }: RelayOptions): Relay {
  const { fd, port } = hostSocket("tcp", address, options.port);
  const route = (client: ProxyEndpoint, at: ProxyEndpoint) => routeOf?.(client, at) ?? target();
  const listener = userlandProxy().listen({ fd, route, log: log.with({ port }) });
  return {
    port,
    async [Symbol.asyncDispose]() {
      listener.close(lingers ? "linger" : "reset");
    },
  };
}

interface UdpClient {
  readonly socket: dgram.Socket;
  readonly route: DatagramRoute | undefined;
  isAnswered: boolean;
  forget: () => void;
}

function relayUdp(options: RelayOptions): Relay {
  const { target, datagramRouteOf, log, clock = systemClock } = options;
  const { fd, port } = hostSocket("udp", options.address, options.port);
  const server = dgram.createSocket(net.isIPv6(options.address) ? "udp6" : "udp4");
  const clients = new Map<string, UdpClient>();
  const drop = (key: string) => {
    const client = clients.get(key);
    if (!client) return;
    clients.delete(key);
    client.forget();
    client.socket.close();
  };

  const admit = (key: string, from: dgram.RemoteInfo, to: ProxyEndpoint, route?: DatagramRoute): UdpClient => {
    const fd = route?.ns.run(() => hostSocket("udp", "0.0.0.0", 0)).fd;
    const socket = dgram.createSocket(net.isIPv6(to.address) ? "udp6" : "udp4");
    if (fd !== undefined) socket.bind({ fd });
    socket.on("message", (data, sender) => {
      // Other tasks on the ingress network can reach this socket too.
      if (route && sender.address !== route.address) return;
      client.isAnswered = true;
      touch(key);
      server.send(data, from.port, from.address);
    });
    // The target refused the datagram. The client may retry.
    socket.on("error", () => drop(key));
    const client = { socket, route, isAnswered: false, forget: () => {} };
    clients.set(key, client);
    return client;
  };
  const touch = (key: string) => {
    const client = clients.get(key);
    if (!client) return;
    client.forget();
    client.forget = clock.after(UDP_IDLE_MS, () => drop(key));
  };

  server.on("message", (data, from) => {
    const key = `${from.address} ${from.port}`;
    if (clients.get(key)?.route?.isGone()) drop(key);
    const before = clients.get(key);
    // A client that arrived while the port had no task has no route yet.
    const route = before?.route ?? (before?.isAnswered ? undefined : datagramRouteOf?.(from.address));
    if (route !== before?.route) drop(key);
    const known = clients.get(key);
    const to = route ?? target();
    if (!to || (!known && clients.size >= MAX_UDP_CLIENTS)) return;
    try {
      const { socket } = known ?? admit(key, from, to, route);
      touch(key);
      socket.send(data, to.port, to.address);
    } catch (error) {
      log.debug("failed to relay a datagram", { port, error: messageOf(error) });
    }
  });
  server.on("error", (error) => log.warn("relay failed", { port, error: messageOf(error) }));
  server.bind({ fd });
  return {
    port,
    async [Symbol.asyncDispose]() {
      for (const key of [...clients.keys()]) drop(key);
      await new Promise<void>((resolve) => server.close(() => resolve()));
    },
  };
}
