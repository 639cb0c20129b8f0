/**
 * Connections to managers: without a client certificate while joining, and with mutual TLS afterwards.
 *
 * The manager's chain is verified by `verifyChain` instead of OpenSSL. During a root rotation, managers present a leaf
 * from the new root together with the new root cross-signed by the old one. Both roots are named "swarm-ca", and the
 * cross-signed one has its own key id as its authority key id, so OpenSSL rejects it ("self-signed certificate in
 * certificate chain"). Go accepts it.
 */
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { connect, createSecureContext, TLSSocket } from "node:tls";
import { errnoOf, SkeinError } from "../../base/errors.ts";
import { Channel, credentials } from "../../base/grpc/grpc.ts";
import { splitHostPort } from "../../base/net/host-port.ts";
import { peerCertificateChain, identityOf, verifyChain } from "./certificates.ts";
import { withConnectHooks } from "../../base/grpc/connect-hook.ts";
import type { Socket } from "node:net";

/** The server names that a client expects in a manager's certificate. */
const CA_NAME = "swarm-ca";
const MANAGER_NAME = "swarm-manager";

/** The ALPN protocol of image transfers. */
export const IMAGES_ALPN = "skein-images";
/** The ALPN protocol of volume transfers. */
export const VOLUMES_ALPN = "skein-volumes";
const cargoOf = { [IMAGES_ALPN]: "images", [VOLUMES_ALPN]: "volumes" } as const;
export type TransferAlpn = keyof typeof cargoOf;
const DIAL_TIMEOUT_MS = 5_000;

/** Returns why a peer is rejected, or undefined. */
type PeerVerifier = (socket: TLSSocket) => string | undefined;

/** Skips verification. Use it only to fetch the root certificate, which is checked against the token. */
export function unverifiedConnection(addr: string): Channel {
  return open(addr, CA_NAME, {}, () => undefined);
}

/** A connection without a client certificate to a manager of this root. */
export function anonymousConnection(addr: string, rootPem: string): Channel {
  return open(addr, CA_NAME, {}, managerOf(rootPem, CA_NAME));
}

/** A mutual TLS connection from a node of the swarm. With `managerId`, no other manager is accepted. */
export function nodeConnection(
  addr: string,
  node: { rootPem: string; certPem: string; keyPem: string },
  managerId?: string,
): Channel {
  const { rootPem, certPem, keyPem } = node;
  return open(addr, MANAGER_NAME, { cert: certPem, key: keyPem }, managerOf(rootPem, MANAGER_NAME, managerId));
}

/** A mutual TLS connection for a transfer. It is separate from the session's, which bulk data would delay. */
export async function transferConnection(
  addr: string,
  alpn: TransferAlpn,
  { rootPem, certPem, keyPem }: { rootPem: string; certPem: string; keyPem: string },
): Promise<TLSSocket> {
  const { host = "", port = Number.NaN } = splitHostPort(addr) ?? {};
  const secureContext = createSecureContext({ cert: certPem, key: keyPem, minVersion: "TLSv1.2" });
  const tls = { secureContext, servername: MANAGER_NAME, ALPNProtocols: [alpn], rejectUnauthorized: false };
  const socket = connect({ host, port, ...tls }).on("error", () => {});
  const unsupported = () =>
    new SkeinError("notImplemented", `the manager at ${addr} does not transfer ${cargoOf[alpn]}`);
  const timeOut = () => socket.destroy(new Error(`timed out connecting to the manager at ${addr}`));
  socket.setTimeout(DIAL_TIMEOUT_MS, timeOut);
  try {
    await once(socket, "secureConnect");
    const refusal = managerOf(rootPem, MANAGER_NAME)(socket);
    if (refusal !== undefined) throw new Error(`the manager is not trusted: ${refusal}`);
    if (socket.alpnProtocol !== alpn) throw unsupported();
    return socket.setTimeout(0).off("timeout", timeOut);
  } catch (error) {
    socket.destroy();
    throw errnoOf(error)?.endsWith("NO_APPLICATION_PROTOCOL") ? unsupported() : error;
  }
}

function managerOf(rootPem: string, name: string, nodeId?: string): PeerVerifier {
  return (socket) => {
    const chain = peerCertificateChain(socket);
    const reason = verifyChain(chain, rootPem, Date.now(), "server");
    if (reason) return reason;
    if (nodeId && chain[0] && identityOf(chain[0]).cn !== nodeId) return `it is not node ${nodeId}`;
    const leaf = chain[0] && new X509Certificate(chain[0]);
    return leaf?.checkHost(name) === undefined ? `the certificate is not valid for ${name}` : undefined;
  };
}

function open(addr: string, name: string, own: { cert?: string; key?: string }, verify: PeerVerifier): Channel {
  const context = createSecureContext({ ...own, minVersion: "TLSv1.2" });
  const channelCredentials = credentials.createFromSecureContext(context, { rejectUnauthorized: false });
  const secured = (socket: Socket) => {
    const refusal = socket instanceof TLSSocket ? verify(socket) : "the connection is not TLS";
    if (refusal !== undefined) throw new Error(`the manager is not trusted: ${refusal}`);
  };
  return new Channel(addr, withConnectHooks(channelCredentials, { secured }), {
    "grpc.ssl_target_name_override": name,
    "grpc.default_authority": name,
    // Give each channel its own TCP connection, so that closing the channel closes it and a new channel dials without
    // backoff.
    "grpc.use_local_subchannel_pool": 1,
    "grpc.enable_http_proxy": 0,
    // Until its first response, a call retains its requests for a retry, and `PublishLogs` gets no response while a
    // client follows the logs. Each small request pins a 64 KiB buffer pool, so the default limit of 1 MiB could retain
    // hundreds of MiB.
    "grpc.per_rpc_retry_buffer_size": 4 << 10,
  });
}
