/** Sends a node's requests about images to the managers, and fails over from one manager to the next. */
import { orAbort } from "../../../base/async.ts";
import { messageOf, SkeinError, unavailable } from "../../../base/errors.ts";
import { splitHostPort } from "../../../base/net/host-port.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import type { Image } from "../../../runtime/types.ts";
import { retainedSpecs } from "../../../swarm/releases/records.ts";
import { controlIfAny } from "../../../swarm/optional-control.ts";
import type { ManagerTimes } from "./clocks.ts";
import type { ImageHost, ImageUses } from "./types.ts";
import { usesOf } from "./uses.ts";
import { ageResponse, usesResponse, Wire } from "./wire.ts";

const USES_TIMEOUT_MS = 5_000;

export const hasCode = (error: unknown, ...codes: SkeinError["code"][]): boolean =>
  error instanceof SkeinError && codes.includes(error.code);

export async function dialManager({ node }: Pick<ImageHost, "node">, managerId: string): Promise<Wire> {
  try {
    const swarm = node();
    if (!swarm) throw unavailable("this node is not in a swarm");
    return new Wire(await swarm.dialImages(managerId));
  } catch (error) {
    throw error instanceof SkeinError ? error : unavailable(messageOf(error));
  }
}

export type Asker = Pick<ImageHost, "node" | "isSilent" | "clock">;

/**
 * Returns the managers' IDs in the order in which to try them. `preferred` comes first, because it can serve without
 * relaying, then this node, then the others. Managers that gossip suspects come last.
 */
export function managersInOrder({ node, isSilent, clock }: Asker, preferred: string | undefined): string[] {
  const local = node()?.local();
  return (local?.remoteManagers ?? [])
    .map(({ nodeId, addr }) => {
      if (nodeId !== local?.nodeId && isSilent(splitHostPort(addr)?.host ?? "")) return { nodeId, rank: 3 };
      return { nodeId, rank: nodeId === preferred ? 0 : nodeId === local?.nodeId ? 1 : 2 + (clock.random?.() ?? 0) };
    })
    .sort((a, b) => a.rank - b.rank)
    .map(({ nodeId }) => nodeId);
}

/**
 * Runs `exchange` with one manager after another while they are unreachable or cannot serve. The caller disposes of the
 * returned connection.
 */
export async function askManagers<T>(
  host: Asker,
  preferred: string | undefined,
  signal: AbortSignal,
  exchange: (wire: Wire) => Promise<T>,
): Promise<{ wire: Wire; response: T }> {
  let failure: unknown;
  for (const managerId of managersInOrder(host, preferred)) {
    signal.throwIfAborted();
    let wire: Wire | undefined;
    try {
      wire = await dialManager(host, managerId);
      return { wire, response: await orAbort(exchange(wire), signal) };
    } catch (error) {
      wire?.abort();
      if (!hasCode(error, "unavailable", "notImplemented")) throw error;
      if (!hasCode(failure, "unavailable")) failure = error;
    }
  }
  throw failure ?? unavailable("no manager is known");
}

/** Which of these images the swarm refers to. Throws if no manager responds. */
export async function askUses(host: Asker, held: readonly Image[]): Promise<ImageUses> {
  const images = held.map(({ id, references, repoDigests }) => ({ id, names: [...references, ...repoDigests] }));
  using limit = timeLimit(host.clock, USES_TIMEOUT_MS);
  const control = controlIfAny(host.node());
  if (control) {
    await control.catchUp(limit.signal);
    return usesOf(images, control.services(), control.tasks(), retainedSpecs(control));
  }
  const { wire, response } = await askManagers(host, undefined, limit.signal, async (wire) => {
    await wire.send({ op: "uses", images });
    return await wire.receive(usesResponse);
  });
  wire.abort();
  return response;
}

/**
 * Asks the managers when the tag `name` was set to the deployed image, and converts that time to this node's clock.
 * Throws if no manager knows.
 */
export async function askTime(
  host: Asker,
  name: string,
  { id, nodeId, times }: { id: string; nodeId?: string; times: ManagerTimes },
): Promise<number> {
  using limit = timeLimit(host.clock, USES_TIMEOUT_MS);
  const numbers = Object.fromEntries(Object.entries(times).map(([manager, time]) => [manager, Number(time)]));
  const { wire, response } = await askManagers(host, nodeId, limit.signal, async (wire) => {
    await wire.send({ op: "age", name, id, times: numbers });
    return await wire.receive(ageResponse);
  });
  wire.abort();
  return host.clock.now() - response.ageMs;
}
