/**
 * The machine goes down: every container is stopped as by `docker stop`, with its own signal and grace, all at once; tasks of
 * the swarm are withdrawn before. It is no user's stop: what a restart policy keeps running runs again after the boot.
 */
import { messageOf, SkeinError } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../container.ts";
import { stop } from "./stop.ts";

export async function powerOff(ctx: EngineContext): Promise<void> {
  const { ending, log, registry } = ctx;
  ending.abort(new SkeinError("unavailable", "this host is going down: no container is started"));
  // Those between two runs of their policy stay there, on disk too.
  for (const container of registry.all()) container.cancelRestart?.();
  const up = () => registry.all().filter((container) => container.up);
  const tasks = ctx.swarm()?.node.powerOff();
  const others = Promise.all(up().map((container) => (container.record.task ? true : stopped(ctx, container))));
  await tasks?.catch((error) => log.warn("tasks are stopped without being withdrawn", { error: messageOf(error) }));
  await others;
  // Tasks without an agent, and what was being started when this began.
  await Promise.all(up().map((container) => stopped(ctx, container)));
}

async function stopped(ctx: EngineContext, container: Container): Promise<void> {
  try {
    await stop(ctx, container);
  } catch (error) {
    if (error instanceof SkeinError && error.code === "notModified") return;
    const { id } = container;
    ctx.log.warn("a container could not be stopped before this host goes down", { id, error: messageOf(error) });
  }
}
