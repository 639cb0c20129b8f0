/**
 * Connects back to a node to test whether its address is reachable. `../../node/address-test.ts` is the node's side.
 */
import { isIP } from "node:net";
import type { DialBackRequest } from "#proto/skein/swarm/nodes_pb.js";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import { givesProof } from "../../../../base/net/address-proof.ts";
import { GOSSIP_PORT } from "../../../../base/net/tcp-probe.ts";
import { isPublicAddress } from "../../../../base/policy/destinations.ts";
import { isSameSecret } from "../../../../base/constant-time.ts";

const MAX_PRIVATE_HOSTS = 64;

export interface DialBackContext {
  /** The source address of the call. */
  readonly seen: string;
  readonly tokens: readonly string[];
  /** The addresses that the swarm's nodes advertise. */
  readonly hosts: readonly string[];
}

export async function dialBack({ host, proof, token }: DialBackRequest, { seen, tokens, hosts }: DialBackContext) {
  if (token !== "" && !tokens.some((joinToken) => isSameSecret(token, joinToken)))
    throw new GrpcError(status.INVALID_ARGUMENT, "invalid join token");
  if (host === "") return { seen };
  if (isIP(host) === 0) throw new GrpcError(status.INVALID_ARGUMENT, "the host must be an IP address");
  const reaches = (address: string) => givesProof({ host: address, port: GOSSIP_PORT }, proof);
  const viaSeen = reaches(seen);
  const reachesHost = await (host === seen ? viaSeen : reaches(host));
  if (reachesHost) return { seen, reachesHost };
  const privateHosts = hosts.filter((address) => !isPublicAddress(address)).slice(0, MAX_PRIVATE_HOSTS);
  return { seen, reachesSeen: await viaSeen, privateHosts };
}
