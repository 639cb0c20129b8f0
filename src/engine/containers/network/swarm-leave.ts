/** Containers that were on networks of a swarm which this host has left. */
import type { EngineContext } from "../../context.ts";
import type { Container } from "../container.ts";

/** Managers give ids of 25 letters and digits, hosts of 64. */
const isOfSwarm = (networkId: string): boolean => /^[0-9a-z]{25}$/.test(networkId);

/** A node that has not taken up its part yet is inactive too, but has an address. */
export function isInNoSwarm(ctx: EngineContext): boolean {
  const local = ctx.swarm()?.node.local();
  return local?.state === "inactive" && local.nodeAddr === "";
}

/** It runs, and starts, without them from now on. */
export function dropSwarmNetworks(ctx: EngineContext, container: Container): void {
  const { record } = container;
  const all = Object.entries(record.networks);
  const gone = all.flatMap(([key, { networkId }]) => (isOfSwarm(networkId) ? [key] : []));
  if (gone.length === 0) return;
  record.networks = Object.fromEntries(all.filter(([key]) => !gone.includes(key)));
  ctx.registry.note(container);
  ctx.log.warn("a container goes on without its networks of the swarm that this host has left", {
    container: container.name,
    networks: gone.join(","),
  });
}
