/** Emits container events for `docker events`, with the attributes that Docker gives them. */
import type { EngineContext } from "../context.ts";
import type { Container } from "../store/container.ts";

/** The attributes of every container event. */
export function containerEventAttributes(container: Container): Record<string, string> {
  return { ...container.record.config.Labels, image: container.record.config.Image, name: container.name };
}

export function emitContainer(
  ctx: EngineContext,
  container: Container,
  action: string,
  extra: Record<string, string> = {},
): void {
  ctx.events.emit({
    type: "container",
    action,
    id: container.id,
    attributes: { ...containerEventAttributes(container), ...extra },
  });
}
