/** `docker commit`: creates an image from a container's files and configuration, with the client's changes applied. */
import { notFound } from "../../base/errors.ts";
import { familiar, withDefaultTag, withTag } from "../../base/image-reference.ts";
import type { ImageConfig } from "../../runtime/types.ts";
import { emitContainer } from "../containers/event-attributes.ts";
import type { Container } from "../store/container.ts";
import { hasExited, runtimeCall, withProcess } from "../containers/lifecycle/exit-race.ts";
import type { EngineContext } from "../context.ts";
import type { ContainerConfig } from "../request-schemas.ts";
import type { CommitRequest } from "../types.ts";

export async function commit(ctx: EngineContext, request: CommitRequest): Promise<{ Id: string }> {
  const container = ctx.registry.get(request.container);
  const reference = request.repo ? withDefaultTag(withTag(request.repo, request.tag)) : "";
  const own = imageConfig(container.record.config);
  const config = request.change(request.config ? mergeImageConfig(imageConfig(request.config), own) : own);
  const id = await withProcess(ctx, container, () =>
    whilePaused(ctx, container, request.pause, () =>
      ctx.runtime.images.commit({
        containerId: container.id,
        imageId: container.record.imageId,
        config,
        createdBy: [container.record.path, ...container.record.args].join(" "),
        now: new Date(ctx.clock.now()),
        ...(reference && { reference }),
        ...(request.comment && { comment: request.comment }),
        ...(request.author && { author: request.author }),
      }),
    ),
  );
  if (reference) {
    const name = familiar(reference);
    ctx.events.emit({ type: "image", action: "tag", id, attributes: { ...config.Labels, name } });
  }
  emitContainer(ctx, container, "commit", { comment: request.comment, imageID: id, imageRef: reference });
  return { Id: id };
}

async function whilePaused<T>(
  ctx: EngineContext,
  container: Container,
  shouldPause: boolean,
  work: () => Promise<T>,
): Promise<T> {
  // The container was removed while this call waited for the lock.
  if (ctx.registry.byId(container.id) !== container) throw notFound(`No such container: ${container.id}`);
  if (!shouldPause || container.record.state.status !== "running") return work();
  container.isFrozenForCommit = true;
  try {
    await runtimeCall(ctx.runtime.pause(container.id));
    try {
      return await work();
    } finally {
      await thaw(ctx, container);
    }
  } finally {
    container.isFrozenForCommit = false;
    container.thaws++;
  }
}

/** Tolerates a process that has exited: a pause does not stop one that was already exiting. */
async function thaw(ctx: EngineContext, { id, run }: Container): Promise<void> {
  try {
    await ctx.runtime.unpause(id);
  } catch (error) {
    if (!run || !(await hasExited(ctx, run))) throw error;
  }
}

function imageConfig(config: ContainerConfig): ImageConfig {
  const { Healthcheck: health } = config;
  return {
    ...(config.User && { User: config.User }),
    ...(config.Env.length && { Env: config.Env }),
    ...(config.Entrypoint && { Entrypoint: config.Entrypoint }),
    ...(config.Cmd && { Cmd: config.Cmd }),
    ...(config.WorkingDir && { WorkingDir: config.WorkingDir }),
    ...(Object.keys(config.Labels).length && { Labels: config.Labels }),
    ...(Object.keys(config.ExposedPorts).length && { ExposedPorts: empties(config.ExposedPorts) }),
    ...(Object.keys(config.Volumes).length && { Volumes: empties(config.Volumes) }),
    ...(config.StopSignal && { StopSignal: config.StopSignal }),
    ...(config.Shell && { Shell: config.Shell }),
    ...(config.OnBuild?.length && { OnBuild: config.OnBuild }),
    ...(health?.Test && { Healthcheck: { ...health, Test: health.Test } }),
  };
}

const empties = (map: Record<string, unknown>): Record<string, object> =>
  Object.fromEntries(Object.keys(map).map((key) => [key, {}]));

/** Merges maps and environment variables. Other fields of `base` remain unless `changed` sets them. */
function mergeImageConfig(changed: ImageConfig, base: ImageConfig): ImageConfig {
  const keys = new Set((changed.Env ?? []).map((variable) => variable.split("=", 1)[0]));
  const env = [...(changed.Env ?? []), ...(base.Env ?? []).filter((entry) => !keys.has(entry.split("=", 1)[0]))];
  return {
    ...base,
    ...changed,
    ...(env.length && { Env: env }),
    ...((base.Labels || changed.Labels) && { Labels: { ...base.Labels, ...changed.Labels } }),
    ...((base.ExposedPorts || changed.ExposedPorts) && {
      ExposedPorts: { ...base.ExposedPorts, ...changed.ExposedPorts },
    }),
    ...((base.Volumes || changed.Volumes) && { Volumes: { ...base.Volumes, ...changed.Volumes } }),
  };
}
