/**
 * Which network a user means. A worker knows only those of the swarm's networks that it has, so that `db` may be the name of one
 * that it has not, and the beginning of a local one's id as well. The name goes first, as on a manager.
 */
import { SkeinError } from "../../../base/errors.ts";
import type { NetworkSpec } from "../../../network/types.ts";
import type { EngineContext } from "../../context.ts";

/** Undefined for a network that is not here: the managers are asked for it at the container's start. */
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

/** A worker may ask for nothing but an address on it. Managers that cannot be asked have none. */
async function managersHave(ctx: EngineContext, containerId: string, name: string): Promise<boolean> {
  const node = ctx.swarm()?.node;
  if (!node) return false;
  try {
    const { attachmentId } = await node.attachNetwork({ target: name, addresses: [], containerId });
    // Where that fails the agent gives it back, as any address that no container has.
    await node.detachNetwork(attachmentId).catch(() => {});
    return true;
  } catch (error) {
    // The container's start is refused in the same words.
    return error instanceof SkeinError && error.code === "forbidden";
  }
}
