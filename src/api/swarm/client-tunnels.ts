/** Opens the tunnels to nodes that stay open for as long as a client likes. */
import type { Duplex } from "node:stream";
import { unavailable } from "../../base/errors.ts";
import type { ControlApi } from "../../swarm/types.ts";

/** Clients get only part of a node's tunnels, so that they cannot block volume moves, deploys or `exec`. */
const MAX_CLIENT_TUNNELS = 48;

const open = new Set<{ readonly nodeId: string }>();

export async function clientTunnel(
  control: Pick<ControlApi, "connect">,
  nodeId: string,
  signal: AbortSignal,
): Promise<Duplex> {
  if ([...open].filter((tunnel) => tunnel.nodeId === nodeId).length >= MAX_CLIENT_TUNNELS)
    throw unavailable(`node ${nodeId} already has ${MAX_CLIENT_TUNNELS} open requests`);
  const tunnel = { nodeId };
  open.add(tunnel);
  const connection = await control.connect(nodeId, signal).catch((error) => {
    open.delete(tunnel);
    throw error;
  });
  if (connection.destroyed) open.delete(tunnel);
  else connection.once("close", () => open.delete(tunnel));
  return connection;
}
