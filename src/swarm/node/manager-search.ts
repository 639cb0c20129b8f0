/** Finds a manager that has moved while no other could announce that. Gossip already has its new address. */
import { CA } from "#proto/docker/swarmkit/ca_pb.js";
import { formatHostPort } from "../../base/net/host-port.ts";
import type { ManagerPeer } from "../agent/remotes.ts";
import { parseHostPort } from "./addresses.ts";
import type { NodeIdentity } from "./identity.ts";

/** Every worker searches while the managers are down, so a round tries only the newest members and a few others. */
const [NEWEST, RANDOM] = [2, 2];
const CALL_MS = 5_000;

/** `hosts`: gossip's members, the newest first. Pure. */
export function searchCandidates(
  known: readonly ManagerPeer[],
  hosts: readonly string[],
  random: () => number,
): ManagerPeer[] {
  const listed = known.map(({ addr }) => parseHostPort(addr).host);
  const rest = hosts.filter((host) => !listed.includes(host));
  const chosen = rest.splice(0, NEWEST);
  for (let count = 0; count < RANDOM; count++) chosen.push(...rest.splice(Math.floor(random() * rest.length), 1));
  const ports = new Map(
    known.flatMap(({ nodeId, addr }) => (nodeId ? [[nodeId, parseHostPort(addr).port] as const] : [])),
  );
  return chosen.flatMap((host) =>
    [...ports].map(([nodeId, port]) => ({ nodeId, addr: formatHostPort({ host, port }) })),
  );
}

/** The certificate must name the candidate's node: a manager that was removed still has a valid one, and may still gossip. */
export async function findManager(
  identity: NodeIdentity,
  candidates: readonly ManagerPeer[],
  signal: AbortSignal,
): Promise<ManagerPeer | undefined> {
  const attempts = candidates.map(async (peer) => {
    const channel = identity.connect(peer.addr, peer.nodeId);
    try {
      await channel.client(CA).getRootCACertificate({}, { timeoutMs: CALL_MS, signal });
      return peer;
    } finally {
      channel.close();
    }
  });
  return await Promise.any(attempts).catch(() => undefined);
}
