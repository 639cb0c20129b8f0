/**
 * Has a manager test whether this node can be reached at an address. Docker's managers and older ones cannot, and
 * without a result nothing changes.
 */
import { isIP } from "node:net";
import { type DialBackResponse, Directory } from "#proto/skein/swarm/nodes_pb.js";
import { grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { listenForProofs, proofAt } from "../../base/net/address-proof.ts";
import { canonicalIp, isLoopback } from "../../base/net/address.ts";
import { formatHostPort, type HostPort, hostOfAddress } from "../../base/net/host-port.ts";
import { GOSSIP_PORT, probePort } from "../../base/net/tcp-probe.ts";
import { isPublicAddress } from "../../base/policy/destinations.ts";
import { parseHostPort } from "./addresses.ts";
import type { NodeIdentity } from "./identity.ts";
import { type HostAddresses, otherManagers } from "./own-address.ts";
import type { StoredNode } from "./state-file.ts";

const CALL_MS = 7_000;

export interface AddressTestOptions {
  readonly hostAddresses?: HostAddresses;
  readonly sourceAddressTo: (remote: HostPort) => Promise<string>;
  readonly log: Logger;
}

export interface AddressTest {
  /** "host:port". */
  readonly manager: string;
  readonly host: string;
  /** The address of this host at which connections to `host` must arrive. */
  readonly local: string;
  /** Gossip may not be listening at `local`, and is not about to. */
  readonly listens?: boolean;
  /** A join token for the manager to check. Without one, an address that the manager sees is not tested. */
  readonly token?: string;
  /** Called if there is no result because the manager did not respond. */
  readonly onNoResponse?: () => void;
}

/** Undefined if nothing was tested. */
export async function testAddress(
  identity: NodeIdentity,
  { manager, host, local, listens, token = "", onNoResponse }: AddressTest,
  log: Logger,
): Promise<DialBackResponse | undefined> {
  const channel = identity.connect(manager);
  try {
    const directory = channel.client(Directory);
    const { seen } = await directory.dialBack({ token }, { timeoutMs: CALL_MS });
    if (isLoopback(seen) || (token === "" && seen === canonicalIp(host))) return undefined;
    const [at, proof] = [{ host: local, port: GOSSIP_PORT }, proofAt(local)];
    await using _listener = listens ? await listenForProofs(at) : undefined;
    if (!listens && (await probePort(local, GOSSIP_PORT)) === "refused") return undefined;
    return await directory.dialBack({ host, proof }, { timeoutMs: CALL_MS });
  } catch (error) {
    log.debug("failed to test this node's address", { manager, error });
    const code = grpcCodeOf(error);
    if (code === status.DEADLINE_EXCEEDED || code === status.UNAVAILABLE) onNoResponse?.();
    return undefined;
  } finally {
    channel.close();
  }
}

const isWildcard = (addr: string) => ["0.0.0.0", "::"].includes(hostOfAddress(addr));

/** Behind NAT, gossip binds to the listen address, or else to the host's only address. */
function boundTo(state: StoredNode, local: string, host: HostAddresses): StoredNode {
  try {
    if (canonicalIp(hostOfAddress(state.advertiseAddr)) === local || host.only() === local) return state;
  } catch {
    // The host has several addresses.
  }
  return { ...state, listenAddr: formatHostPort({ ...parseHostPort(state.listenAddr), host: local }) };
}

/** For a first join: replaces a detected address that is unreachable with the one that NAT maps to it. */
export async function withReachableAddress(
  identity: NodeIdentity,
  state: StoredNode,
  { hostAddresses, log }: AddressTestOptions,
): Promise<StoredNode> {
  const [{ host, port }, manager] = [parseHostPort(state.advertiseAddr), state.remotes[0]?.addr];
  if (!hostAddresses || !state.autoAddress || !manager) return state;
  const local = isWildcard(state.listenAddr) ? host : hostOfAddress(state.listenAddr);
  const result = await testAddress(identity, { manager, host, local, listens: true }, log);
  if (!result?.reachesSeen || isIP(result.seen) !== isIP(host)) return state;
  const { seen, privateHosts } = result;
  const own = hostAddresses.all();
  const others = isPublicAddress(seen) ? privateHosts.filter((one) => !own.includes(one)) : [];
  if ((await Promise.all(others.map((one) => probePort(one, GOSSIP_PORT)))).includes("accepted")) {
    log.warn("this node reaches others on a private network, so it keeps its private address", { address: host, seen });
    return state;
  }
  log.warn("this host is behind NAT; it advertises the address at which the manager reaches it", {
    from: host,
    to: seen,
  });
  return boundTo({ ...state, advertiseAddr: formatHostPort({ host: seen, port }) }, local, hostAddresses);
}

/**
 * For a repeated join of a working node: the state to request, if the token is valid and the address is a new one that
 * another manager has reached.
 */
export async function provenMove(
  identity: NodeIdentity,
  current: StoredNode,
  requested: StoredNode,
  { hostAddresses, sourceAddressTo, log }: AddressTestOptions,
): Promise<StoredNode | undefined> {
  const [from = "", host = ""] = [current, requested].map((one) => canonicalIp(hostOfAddress(one.advertiseAddr)));
  const { token, remoteAddrs = [] } = requested.join ?? {};
  if (!hostAddresses || !token || requested.autoAddress || host === from || isIP(host) !== isIP(from)) return undefined;
  const own = hostAddresses.all();
  // A manager's join command has its own address.
  const manager = [...remoteAddrs, ...otherManagers(current, identity.nodeId)].find(
    (addr) => ![from, host, ...own].includes(hostOfAddress(addr)),
  );
  if (!manager) return undefined;
  const listen = isWildcard(requested.listenAddr) ? undefined : canonicalIp(hostOfAddress(requested.listenAddr));
  const local = listen ?? (own.includes(host) ? host : await sourceAddressTo(parseHostPort(manager)));
  const result = await testAddress(identity, { manager, host, local, token, listens: true }, log);
  if (result?.reachesHost) return boundTo(requested, local, hostAddresses);
  log.warn("no manager has accepted the token and reached this node at the requested address; it keeps its address", {
    requested: host,
    port: GOSSIP_PORT,
  });
  return undefined;
}
