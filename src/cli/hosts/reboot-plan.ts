/** Says which services a host's reboot interrupts. This file does no I/O. */
import type { DrainPreview } from "../drain-preview.ts";
import type { ListedService } from "./services.ts";

export interface PlacedTask {
  readonly serviceId: string;
  readonly nodeId: string;
}

/** `down` have no task until the host is back. `moving` have one, which stops before its replacement starts. */
export function outagesOf(
  nodeId: string,
  { moves }: Pick<DrainPreview, "moves">,
  services: readonly ListedService[],
  running: readonly PlacedTask[],
): { down: string[]; moving: string[] } {
  const outages = { down: [] as string[], moving: [] as string[] };
  const tasksByService = Map.groupBy(running, ({ serviceId }) => serviceId);
  const movesByService = Map.groupBy(moves, ({ task }) => task.replace(/\..*/, ""));
  for (const { id, name, isJob, startsFirst } of services) {
    const tasks = tasksByService.get(id) ?? [];
    if (isJob || tasks.length === 0 || tasks.some((task) => task.nodeId !== nodeId)) continue;
    if (!movesByService.get(name)?.some(({ effect }) => effect === "moves")) outages.down.push(name);
    else if (tasks.length === 1 && !startsFirst) outages.moving.push(name);
  }
  return outages;
}
