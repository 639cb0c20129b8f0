/**
 * The manager's TLS listener: TLS 1.2+, ALPN h2 (or none), optional client certificate. A client certificate is
 * verified against the swarm's root before any HTTP/2 is read. Peers from a foreign CA are disconnected; for the others
 * the identity is recorded for the connection's calls. Each socket is then injected into the gRPC server for its peer
 * class.
 */

import { isIP, type Socket } from "node:net";
import { createServer, type TLSSocket, type Server as TlsServer } from "node:tls";
import type { Clock } from "../../../../base/time/clock.ts";
import { type CallContext, Server, ServerCredentials } from "../../../../base/grpc/grpc-server.ts";
import { ConnectionLimiter } from "../../../../base/net/connection-limiter.ts";
import { keepAlive } from "../../../../base/net/keep-alive.ts";
import type { Logger } from "../../../../base/log.ts";
import { formatHostPort, MAX_PORT, splitHostPort } from "../../../../base/net/host-port.ts";
import { type Identity, identityOf, MANAGER_OU, splitPem, verifyChain } from "../../../ca/certificates.ts";
import type { NodeCredentials } from "../../../ca/files.ts";
import { RateLimitedWarning, UNAUTHENTICATED_TTL_MS } from "../../common/unauthenticated-limits.ts";

const HANDSHAKE_TIMEOUT_MS = 10_000;
/**
 * Limits on incomplete handshakes. Each takes milliseconds, but when a leader dies a thousand nodes reconnect together
 * to busy managers, and each evicted node backs off further.
 */
const handshakeLimits = { max: 1024, perAddress: 512 };
/** Connections without a certificate. */
const unauthenticatedLimits = { max: 512, perAddress: 256 };
/**
 * A worker has two connections, or three during renewal. Those from a lost link linger for minutes until TCP times
 * out.
 */
const PER_WORKER = 4;
/** Counted separately, so that image transfers never evict a worker's session. */
const TUNNELS_PER_WORKER = 64;

/**
 * Memory limits per connection: concurrent calls and bytes per message. A worker has its session plus one call per
 * followed log. A manager forwards the calls of all its nodes. Go's default message limit is 4 MiB; a worker's reports
 * and log lines need a fraction of that, and a signing request far less.
 */
const peerClasses = {
  anonymous: { "grpc.max_concurrent_streams": 16, "grpc.max_receive_message_length": 64 << 10 },
  worker: { "grpc.max_concurrent_streams": 512, "grpc.max_receive_message_length": 1 << 20 },
  manager: { "grpc.max_receive_message_length": 4 << 20 },
} as const;
type PeerClass = keyof typeof peerClasses;

export interface ManagerServer {
  /** The bound "ip:port". */
  readonly address: string;
  /** The caller's identity; undefined if it presented no certificate. */
  identityOf(context: CallContext): Identity | undefined;
  /** New connections use these credentials from now on. */
  setCredentials(credentials: NodeCredentials): void;
  /** Closes the connections of a removed node. */
  disconnect(nodeId: string): void;
  /** The connections that a node has opened with a manager's certificate. */
  managerConnections(nodeId: string): Socket[];
  close(): Promise<void>;
}

/** Splits "ip:port" or "[ip6]:port". */
export function splitAddress(address: string): { host: string; port: number } {
  const { host = "", port } = splitHostPort(address) ?? {};
  if (isIP(host) === 0 || port === undefined || port > MAX_PORT) {
    throw new Error(`invalid address ${address}: it must be ip:port`);
  }
  return { host, port };
}

const peerOf = (socket: { remoteAddress?: string; remotePort?: number }) =>
  `${socket.remoteAddress}:${socket.remotePort}`;

/** Connections that use a protocol other than gRPC. */
export interface Tunnels {
  /** The ALPN protocol that identifies them. */
  readonly alpn: string;
  /** Accepts a connection from a peer with a valid certificate, or destroys it if the peer is not authorized. */
  accept(socket: TLSSocket, identity: Identity): void;
}

/** `register` is called once per peer class, with the same services. */
export async function listenManager(
  address: string,
  initial: NodeCredentials,
  register: (grpc: Server, identityOf: (context: CallContext) => Identity | undefined) => void,
  clock: Clock,
  log: Logger,
  tunnels: readonly Tunnels[] = [],
): Promise<ManagerServer> {
  const { host, port } = splitAddress(address);
  let credentials = initial;
  /** Keyed by peer address, which may be reused before the previous connection's close event. */
  const members = new Map<string, { readonly socket: TLSSocket; readonly identity: Identity }>();
  /** Tracked from before the handshake: one that completes after the listener is closed would block the shutdown. */
  const sockets = new Set<Socket>();
  const handshakes = new ConnectionLimiter(handshakeLimits.max, handshakeLimits.perAddress);
  const onHandshakeDone = new Map<string, () => void>();
  const unauthenticated = new ConnectionLimiter(unauthenticatedLimits.max, unauthenticatedLimits.perAddress);
  const workers = new ConnectionLimiter(Number.POSITIVE_INFINITY, PER_WORKER);
  const workerTunnels = new ConnectionLimiter(Number.POSITIVE_INFINITY, TUNNELS_PER_WORKER);
  const tunnelOf = (socket: TLSSocket) => tunnels.find(({ alpn }) => alpn === socket.alpnProtocol);
  const refused = new RateLimitedWarning(log, clock, "refused a connection");
  const identify = (context: CallContext) => members.get(context.peer)?.identity;
  const listen = (peerClass: PeerClass) => {
    const grpc = new Server({
      "grpc.max_send_message_length": -1,
      "grpc.enable_channelz": 0,
      ...peerClasses[peerClass],
    });
    register(grpc, identify);
    return { grpc, injector: grpc.createConnectionInjector(ServerCredentials.createInsecure()) };
  };
  const servers = { anonymous: listen("anonymous"), worker: listen("worker"), manager: listen("manager") };

  /** Returns the peer's class, or undefined if it is rejected. */
  const admit = (socket: TLSSocket, peer: string): PeerClass | undefined => {
    const evict = (reason: string) => () => {
      refused.warn({ peer, reason });
      socket.destroy();
    };
    // `getPeerX509Certificate` would leak every further certificate that the peer has sent.
    const leaf = socket.getPeerCertificate()?.raw;
    if (!leaf) {
      const leave = unauthenticated.enter(
        socket.remoteAddress ?? "",
        evict("too many connections without a certificate"),
      );
      const cancel = clock.after(UNAUTHENTICATED_TTL_MS, () => socket.destroy());
      socket.once("close", () => {
        cancel();
        leave();
      });
      return "anonymous";
    }
    // OpenSSL has verified the full chain that the peer sent; Node.js does not always expose the intermediates.
    const refusal = socket.authorized
      ? undefined
      : (verifyChain([leaf], credentials.rootPem, clock.now(), "client") ?? String(socket.authorizationError));
    if (refusal) {
      refused.warn({ peer, reason: refusal });
      return undefined;
    }
    const identity = identityOf(leaf);
    members.set(peer, { socket, identity });
    if (identity.ou === MANAGER_OU) return "manager";
    const limiter = tunnelOf(socket) ? workerTunnels : workers;
    socket.once("close", limiter.enter(identity.cn, evict(`node ${identity.cn} has too many connections`)));
    return "worker";
  };

  const tls: TlsServer = createServer(
    {
      ...tlsOptions(credentials),
      requestCert: true,
      rejectUnauthorized: false,
      ALPNProtocols: ["h2", ...tunnels.map(({ alpn }) => alpn)],
      minVersion: "TLSv1.2",
      handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    },
    (socket) => {
      const peer = peerOf(socket);
      onHandshakeDone.get(peer)?.();
      socket.on("error", (error) => log.debug("connection error", { peer, error }));
      members.delete(peer);
      const peerClass = admit(socket, peer);
      if (peerClass === undefined) {
        socket.destroy();
        return;
      }
      socket.once("close", () => {
        if (members.get(peer)?.socket === socket) members.delete(peer);
      });
      const tunnel = tunnelOf(socket);
      if (tunnel) {
        const identity = members.get(peer)?.identity;
        if (identity) tunnel.accept(socket, identity);
        else socket.destroy();
        return;
      }
      // A Docker node stops offering ALPN after renewing its certificate, and Node.js's HTTP/2 server would disconnect
      // it.
      if (!socket.alpnProtocol) socket.alpnProtocol = "h2";
      servers[peerClass].injector.injectConnection(socket);
    },
  );
  tls.on("connection", (socket: Socket) => {
    const peer = peerOf(socket);
    const leave = handshakes.enter(socket.remoteAddress ?? "", () => {
      refused.warn({ peer, reason: "too many connections that have not finished their handshake" });
      socket.destroy();
    });
    const done = () => {
      leave();
      if (onHandshakeDone.get(peer) === done) onHandshakeDone.delete(peer);
    };
    onHandshakeDone.set(peer, done);
    sockets.add(keepAlive(socket));
    socket.once("close", () => {
      sockets.delete(socket);
      done();
    });
  });
  tls.on("tlsClientError", (error, socket) => log.debug("TLS handshake failed", { peer: peerOf(socket), error }));
  await new Promise<void>((resolve, reject) => {
    tls.once("error", reject);
    tls.listen({ port, host, backlog: handshakeLimits.max }, () => {
      tls.off("error", reject);
      resolve();
    });
  });
  const bound = tls.address();
  const boundPort = bound && typeof bound === "object" ? bound.port : port;

  return {
    address: formatHostPort({ host, port: boundPort }),
    identityOf: identify,
    setCredentials(next) {
      credentials = next;
      tls.setSecureContext(tlsOptions(next));
    },
    disconnect(nodeId) {
      for (const { identity, socket } of members.values()) if (identity.cn === nodeId) socket.destroy();
    },
    managerConnections: (nodeId) =>
      [...members.values()].flatMap(({ identity, socket }) =>
        identity.cn === nodeId && identity.ou === MANAGER_OU ? socket : [],
      ),
    async close() {
      const closed = new Promise<void>((resolve) => tls.close(() => resolve()));
      for (const { injector } of Object.values(servers)) injector.destroy();
      for (const socket of sockets) socket.destroy();
      for (const { grpc } of Object.values(servers)) grpc.forceShutdown();
      await closed;
      refused.close();
    },
  };
}

function tlsOptions({ certPem, keyPem, rootPem }: NodeCredentials) {
  const ca = splitPem(rootPem);
  // Without an explicit root, OpenSSL would trust the system's CAs.
  if (ca.length === 0) throw new Error("the swarm has no root certificate");
  return { cert: certPem, key: keyPem, ca };
}
