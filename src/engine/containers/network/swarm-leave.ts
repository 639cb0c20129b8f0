/** Removes swarm networks from containers after this host has left the swarm. */
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";

/** Swarm network ids have 25 characters; local ones have 64. */
const isOfSwarm = (networkId: string): boolean => /^[0-9a-z]{25}$/.test(networkId);

/** Checks the address too, because a member is also "inactive" until the daemon has restored its membership. */
export function isOutsideSwarm(ctx: EngineContext): boolean {
  const local = ctx.swarm()?.node.local();
  return local?.state === "inactive" && local.nodeAddr === "";
}

/** Removes the swarm networks from the record. The container runs and starts without them from now on. */
export function dropSwarmNetworks(ctx: EngineContext, container: Container): void {
  const { record } = container;
  const all = Object.entries(record.networks);
  const gone = all.flatMap(([key, { networkId }]) => (isOfSwarm(networkId) ? [key] : []));
  if (gone.length === 0) return;
  record.networks = Object.fromEntries(all.filter(([key]) => !gone.includes(key)));
  ctx.registry.saveInBackground(container);
  ctx.log.warn("removed swarm networks from a container because this host has left the swarm", {
    container: container.name,
    networks: gone.join(","),
  });
}
