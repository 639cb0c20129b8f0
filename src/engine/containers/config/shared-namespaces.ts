/**
 * Finds the containers whose namespaces another container joins with `--network`, `--pid` or `--ipc container:X`.
 * Docker calls such a container the donor. A donor may exit at any time, even during the other container's start.
 */
import { conflict, type SkeinError } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";
import { EXIT_EVENT_WAIT_MS, hasExited } from "../lifecycle/exit-race.ts";
import { ownerIfAny, shares } from "../network/network-owner.ts";
import { joined } from "./spec.ts";

type Namespace = "network" | "PID namespace" | "IPC";

export const notRunning = (what: Namespace, { id }: Container): SkeinError =>
  conflict(`cannot join ${what} of a non running container: ${id}`);

export function pidOf(ctx: EngineContext, ref: string): number {
  const other = ctx.registry.get(ref);
  if (!other.up) throw notRunning("PID namespace", other);
  return other.record.state.pid;
}

export function ipcOf(ctx: EngineContext, ref: string): { containerPid: number; containerId: string } {
  const other = ctx.registry.get(ref);
  if (!other.up) throw notRunning("IPC", other);
  if (other.record.hostConfig.IpcMode !== "shareable") {
    throw conflict(
      `cannot join IPC of container ${other.id}: non-shareable IPC (hint: use IpcMode:shareable for the donor container)`,
    );
  }
  return { containerPid: other.record.state.pid, containerId: other.id };
}

/**
 * Runs `start`. If a donor exits meanwhile, reports that instead of the runtime's error, which never names the cause.
 */
export async function withSharedNamespaces<T>(
  ctx: EngineContext,
  container: Container,
  start: () => Promise<T>,
): Promise<T> {
  const { PidMode, IpcMode } = container.record.hostConfig;
  const named = (ref: string | undefined) => (ref === undefined ? undefined : ctx.registry.find(ref));
  const all: [Namespace, Container | undefined][] = [
    ["network", shares(container) === undefined ? undefined : ownerIfAny(ctx, container)],
    ["PID namespace", named(joined(PidMode))],
    ["IPC", named(joined(IpcMode))],
  ];
  const donors = all.flatMap(([what, donor]) => (donor ? [{ what, donor, run: donor.run }] : []));
  try {
    return await start();
  } catch (error) {
    const ended = await Promise.all(donors.map(({ run }) => !run || hasExited(ctx, run, EXIT_EVENT_WAIT_MS)));
    const gone = donors[ended.indexOf(true)];
    throw gone ? notRunning(gone.what, gone.donor) : error;
  }
}
