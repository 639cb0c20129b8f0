/**
 * Handles `docker swarm join` on a node that is already in the swarm but cannot work: its certificate has expired, its
 * address or the managers' addresses have changed, or it was refused as a duplicate. A working node may also join again
 * to take a new address. The node keeps its ID and everything on its disk.
 */
import { Nodes } from "#proto/skein/swarm/nodes_pb.js";
import { grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import type { Clock } from "../../base/time/clock.ts";
import { forgetDataKeys } from "../ca/files.ts";
import { wasIssuedUnder } from "../ca/possession.ts";
import { parseToken, rootDigest } from "../ca/token.ts";
import { anonymousConnection } from "../ca/transport.ts";
import { removeManagerData } from "../manager/types.ts";
import type { JoinRequest } from "../types.ts";
import { parseHostPort } from "./addresses.ts";
import { downloadRoot, requestCertificate } from "./certificate-client.ts";
import type { NodeIdentity } from "./identity.ts";
import * as messages from "./messages.ts";
import type { StoredNode } from "./state-file.ts";

/** Whether the request names a manager of this node's swarm at an address that the node does not know. */
export function namesNewManager(request: JoinRequest, identity: NodeIdentity, state: StoredNode): boolean {
  try {
    const isNew = (addr: string) => !state.remotes.some((peer) => peer.addr === formatHostPort(parseHostPort(addr)));
    return parseToken(request.joinToken).digest === rootDigest(identity.rootPem) && request.remoteAddrs.some(isNew);
  } catch {
    return false;
  }
}

/** Checks that the manager at `addr` is of this node's swarm, and replaces an expired certificate. */
export async function readmit(
  identity: NodeIdentity,
  { addr, token }: { readonly addr: string; readonly token: string },
  options: { readonly clock: Clock; readonly log: Logger; readonly signal: AbortSignal },
): Promise<void> {
  const rootPem = await downloadRoot(addr, token, options);
  if (!wasIssuedUnder(identity.certPem, rootPem))
    throw messages.alreadyInSwarm("the given manager belongs to another swarm");
  if (identity.expired(options.clock.now())) {
    const issued = await requestCertificate({
      ...options,
      rootPem,
      token,
      managerAddr: () => addr,
      connect: () => anonymousConnection(addr, rootPem),
      submit: async (channel, csr, call) => {
        const request = { token, csr, certificate: Buffer.from(identity.certPem), signature: identity.sign(csr) };
        try {
          return (await channel.client(Nodes).readmit(request, call)).nodeId;
        } catch (error) {
          throw grpcCodeOf(error) === status.UNIMPLEMENTED ? messages.cannotReadmit() : error;
        }
      },
    });
    identity.replaceCertificate(issued);
    options.log.info("this node was readmitted with a new certificate");
  }
  identity.replaceRoot(rootPem);
}

/**
 * Returns the node's state after a repeated join. `requested` is the state that a first join would store. Addresses
 * that the request omits stay as they are, unless they are among the `gone` addresses, which the host has lost.
 */
export function stateOfRejoin(state: StoredNode, requested: StoredNode, gone: readonly string[]): StoredNode {
  const isGone = (addr: string) => addr !== "" && gone.includes(parseHostPort(addr).host);
  const keepsAddress = requested.autoAddress && !isGone(state.advertiseAddr);
  const { duplicate: _duplicate, previousAddr: _previous, localAddrs: _local, ...rest } = state;
  const given = requested.join?.remoteAddrs ?? [];
  const known = state.remotes.filter(({ addr }) => !given.includes(addr));
  const listen = parseHostPort(state.listenAddr);
  const advertiseAddr = requested.autoAddress
    ? formatHostPort({ ...parseHostPort(state.advertiseAddr), host: parseHostPort(requested.advertiseAddr).host })
    : requested.advertiseAddr;
  const listenAddr = requested.autoAddress
    ? formatHostPort({ ...listen, host: parseHostPort(requested.listenAddr).host })
    : requested.listenAddr;
  return {
    ...rest,
    ...(!keepsAddress && { advertiseAddr, listenAddr, autoAddress: requested.autoAddress ?? false }),
    ...(keepsAddress && isGone(state.listenAddr) && { listenAddr }),
    dataPathAddr: requested.dataPathAddr || (isGone(state.dataPathAddr) ? "" : state.dataPathAddr),
    remotes: [
      ...given.map((addr) => state.remotes.find((peer) => peer.addr === addr) ?? { nodeId: "", addr }),
      ...known,
    ],
  };
}

/**
 * Adopts the role in the node's certificate, since the node may have been promoted or demoted while it was off. A
 * demoted node loses its manager data.
 */
export function followRole(stateDir: string, state: StoredNode, identity: NodeIdentity): StoredNode {
  if (state.manager && !identity.isManager) {
    removeManagerData(stateDir);
    forgetDataKeys(stateDir);
  }
  return { ...state, manager: identity.isManager };
}
