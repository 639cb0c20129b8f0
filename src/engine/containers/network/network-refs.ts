/**
 * Resolves network references. A worker knows only the swarm networks that it uses, so `db` may be both the name of a
 * swarm network unknown here and the id prefix of a local network. The name takes precedence, as on a manager.
 */
import { SkeinError } from "../../../base/errors.ts";
import type { NetworkSpec } from "../../../network/types.ts";
import type { EngineContext } from "../../context.ts";

/**
 * Returns undefined for a network that is not on this host. The managers are queried for it when the container starts.
 */
export type FindNetwork = (ref: string) => NetworkSpec | undefined;

export async function findNetworks(
  ctx: EngineContext,
  containerId: string,
  refs: readonly string[],
): Promise<FindNetwork> {
  const local = ctx.swarm()?.node.local();
  const theirs = new Set<string>();
  for (const ref of local?.state === "active" && !local.isManager ? new Set(refs) : []) {
    if (ctx.networks.isGuess(ref) && (await managersHave(ctx, containerId, ref))) theirs.add(ref);
  }
  return (ref) => (theirs.has(ref) ? undefined : ctx.networks.find(ref));
}

/**
 * Probes for a swarm network by requesting an address, the only query that a worker may make. False if no manager is
 * reachable.
 */
async function managersHave(ctx: EngineContext, containerId: string, name: string): Promise<boolean> {
  const node = ctx.swarm()?.node;
  if (!node) return false;
  try {
    const { attachmentId } = await node.attachNetwork({ target: name, addresses: [], containerId });
    // If this fails, the agent releases the address, as it does any address that no container uses.
    await node.detachNetwork(attachmentId).catch(() => {});
    return true;
  } catch (error) {
    // The network exists, and the container's start will fail with the same error.
    return error instanceof SkeinError && error.code === "forbidden";
  }
}
