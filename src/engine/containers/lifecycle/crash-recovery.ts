/**
 * Repairs a running container after the daemon crashed in the middle of an operation. The record is the source of
 * truth: a step that it does not include was never acknowledged to a client, and is rolled back.
 */
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";

/** `frozen` is the state of the container's cgroup freezer. */
export async function recoverAfterCrash(ctx: EngineContext, container: Container, frozen: boolean): Promise<void> {
  await recoverPause(ctx, container, frozen);
  await recoverNetworks(ctx, container);
}

/** Recovers from a crash during `pause`, `unpause` or `commit`, which also freezes the container. */
async function recoverPause(ctx: EngineContext, container: Container, frozen: boolean): Promise<void> {
  const { state } = container.record;
  if (frozen === (state.status === "paused")) return;
  ctx.log.info("resuming a container after an interrupted pause or unpause", { container: container.id });
  if (frozen) await ctx.runtime.unpause(container.id);
  else {
    state.status = "running";
    ctx.registry.saveInBackground(container);
  }
}

/**
 * Recovers from a crash during `network connect`, `network disconnect` or `rename`. The record lists the desired
 * networks; only the network controller stores the actual endpoints.
 */
async function recoverNetworks(ctx: EngineContext, { id, name, record }: Container): Promise<void> {
  // A task's endpoints are managed by its service.
  if (record.task || !ctx.network.sandbox(id)) return;
  const known = new Set(Object.values(record.networks).map(({ networkId }) => networkId));
  for (const { networkId } of ctx.network.sandboxEndpoints(id)) {
    if (known.has(networkId)) continue;
    ctx.log.info("rolling back an interrupted network connect; the container keeps running without that network", {
      container: id,
      network: networkId,
    });
    await ctx.network.disconnect(id, networkId);
  }
  if (ctx.network.sandboxEndpoints(id).some((endpoint) => endpoint.name !== name)) {
    await ctx.network.renameEndpoints(id, name);
  }
}
