/**
 * Tests whether this node is reachable at an address, by requesting that a manager connect back to its gossip port.
 * Docker's managers cannot do that. Without a result, the node keeps its address.
 */
import { isIP } from "node:net";
import { setImmediate } from "node:timers/promises";
import { type DialBackResponse, Directory } from "#proto/skein/swarm/nodes_pb.js";
import { grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { canonicalIp, isLoopback } from "../../base/net/address.ts";
import { listenForProofs, proofAt } from "../../base/net/address-proof.ts";
import { formatHostPort, type HostPort, hostOfAddress } from "../../base/net/host-port.ts";
import { GOSSIP_PORT, probePort } from "../../base/net/tcp-probe.ts";
import { isPublicAddress } from "../../base/policy/destinations.ts";
import type { UnreachableAddress } from "../types.ts";
import { parseHostPort } from "./addresses.ts";
import type { Enrolled } from "./enrol.ts";
import type { NodeIdentity } from "./identity.ts";
import { type HostAddresses, otherManagers } from "./own-address.ts";
import type { StoredNode } from "./state-file.ts";

const CALL_MS = 7_000;
const ATTEMPTS = 3;

export interface AddressTestOptions {
  readonly hostAddresses?: HostAddresses;
  readonly sourceAddressTo: (remote: HostPort) => Promise<string>;
  readonly log: Logger;
}

export interface AddressTest {
  /** The "host:port" of the manager that runs the test. */
  readonly manager: string;
  readonly host: string;
  /** The address of this host at which connections to `host` must arrive. */
  readonly local: string;
  /** Whether the test opens its own listener, because gossip may not be listening at `local` and is not about to. */
  readonly listens?: boolean;
  /**
   * A join token for the manager to check. Without a token or `isFirst`, the test is skipped if `host` is the source
   * address that the manager already sees.
   */
  readonly token?: string;
  /** No manager has reached this node yet. */
  readonly isFirst?: boolean;
  /** Called if there is no result because the manager did not respond. */
  readonly onNoResponse?: () => void;
  /** Called if this manager will never give a result, because it is Docker's or runs on this host. */
  readonly onUntestable?: () => void;
}

/** Runs the test and returns the manager's result, or undefined if the test was skipped or could not be run. */
export async function testAddress(
  identity: NodeIdentity,
  { manager, host, local, listens, token = "", isFirst, onNoResponse, onUntestable }: AddressTest,
  log: Logger,
): Promise<DialBackResponse | undefined> {
  const channel = identity.connect(manager);
  try {
    const directory = channel.client(Directory);
    const { seen } = await directory.dialBack({ token }, { timeoutMs: CALL_MS });
    if (isLoopback(seen)) onUntestable?.();
    if (isLoopback(seen) || (token === "" && !isFirst && seen === canonicalIp(host))) return undefined;
    const at = { host: local, port: GOSSIP_PORT };
    const proof = proofAt(local);
    let connections = 0;
    await using _listener = listens ? await listenForProofs(at, () => connections++) : undefined;
    if (!listens && (await probePort(local, GOSSIP_PORT)) === "refused") return undefined;
    for (let attempt = 0; attempt < ATTEMPTS; attempt++) {
      connections = 0;
      const result = await directory.dialBack({ host, proof }, { timeoutMs: CALL_MS });
      // A daemon that has stalled gets the manager's connection together with the response, too late to send its proof.
      await setImmediate();
      if (result.reachesHost || result.reachesSeen || connections === 0) return result;
    }
    onNoResponse?.();
    return undefined;
  } catch (error) {
    log.debug("failed to test this node's address", { manager, error });
    const code = grpcCodeOf(error);
    if (code === status.DEADLINE_EXCEEDED || code === status.UNAVAILABLE) onNoResponse?.();
    if (code === status.UNIMPLEMENTED) onUntestable?.();
    return undefined;
  } finally {
    channel.close();
  }
}

const isWildcard = (addr: string) => ["0.0.0.0", "::"].includes(hostOfAddress(addr));

/**
 * Returns a state with which gossip binds to the address `local`. Behind NAT, gossip binds to the listen address, or
 * else to the host's only address, so the listen address is set unless `local` would be chosen anyway.
 */
function boundTo(state: StoredNode, local: string, host: HostAddresses): StoredNode {
  try {
    if (canonicalIp(hostOfAddress(state.advertiseAddr)) === local || host.only() === local) return state;
  } catch {
    // The host has several addresses.
  }
  return { ...state, listenAddr: formatHostPort({ ...parseHostPort(state.listenAddr), host: local }) };
}

export interface TestedAddress {
  readonly state: StoredNode;
  /** Set if the manager has failed to reach this node. */
  readonly problem?: UnreachableAddress;
}

/**
 * Tests the address during a first join. If the manager reaches this node only at the address that NAT gives it, the
 * returned state advertises that one instead of a detected one. A node that it does not reach is marked as behind NAT
 * if the swarm admits that, and otherwise as unreached.
 */
export async function withReachableAddress(
  { identity, state: enrolled, admitsNat }: Enrolled,
  { hostAddresses, sourceAddressTo, log }: AddressTestOptions,
): Promise<TestedAddress> {
  const { unreached: _, ...state } = enrolled;
  const { host, port } = parseHostPort(state.advertiseAddr);
  const manager = state.remotes[0]?.addr;
  if (!hostAddresses || !manager) return { state };
  const own = hostAddresses.all();
  const local =
    [host, hostOfAddress(state.listenAddr)].find((address) => own.includes(address)) ??
    (await sourceAddressTo(parseHostPort(manager)).catch(() => host));
  const behindNat = (): TestedAddress => {
    log.info("no manager can connect to this host; it joins through WireGuard, as a node behind NAT");
    const advertiseAddr = formatHostPort({ host: local, port });
    return { state: { ...state, behindNat: true, advertiseAddr, autoAddress: true, dataPathAddr: "" } };
  };
  if (state.behindNat) return behindNat();
  let hasResponded = true;
  const onNoResponse = () => {
    hasResponded = false;
  };
  const result = await testAddress(identity, { manager, host, local, listens: true, isFirst: true, onNoResponse }, log);
  if (!hasResponded) return { state: { ...state, unreached: true } };
  if (!result || result.reachesHost) return { state };
  const { seen, reachesSeen, privateHosts } = result;
  if (state.autoAddress && reachesSeen && isIP(seen) === isIP(host)) {
    const others = isPublicAddress(seen) ? privateHosts.filter((address) => !own.includes(address)) : [];
    if (!(await Promise.all(others.map((address) => probePort(address, GOSSIP_PORT)))).includes("accepted")) {
      log.warn("this host is behind NAT; it advertises the address at which the manager reaches it", {
        from: host,
        to: seen,
      });
      return {
        state: boundTo({ ...state, advertiseAddr: formatHostPort({ host: seen, port }) }, local, hostAddresses),
      };
    }
    log.warn("this node reaches others on a private network, so it keeps its private address", { address: host, seen });
  }
  return admitsNat ? behindNat() : { state: { ...state, unreached: true }, problem: { seen, reachesSeen } };
}

/**
 * Handles a repeated `swarm join` with which a working node requests a new address. Returns the requested state if
 * another manager has accepted the token and has reached this node at that address, and otherwise undefined.
 */
export async function provenMove(
  identity: NodeIdentity,
  current: StoredNode,
  requested: StoredNode,
  { hostAddresses, sourceAddressTo, log }: AddressTestOptions,
): Promise<StoredNode | undefined> {
  const [from = "", host = ""] = [current, requested].map((state) => canonicalIp(hostOfAddress(state.advertiseAddr)));
  const { token, remoteAddrs = [] } = requested.join ?? {};
  if (current.behindNat) return undefined;
  if (!hostAddresses || !token || requested.autoAddress || host === from || isIP(host) !== isIP(from)) return undefined;
  const own = hostAddresses.all();
  // Skip this host's addresses: the join command that a manager prints contains that manager's own address.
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
