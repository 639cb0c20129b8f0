/** A manager's requests to another node's `/skein/v1/images` routes. */
import { timeLimit } from "../../../base/time/clock.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { nodeRequest } from "../node-request.ts";
import type { ImageHost } from "./types.ts";

export const hostnameOf = (control: ControlApi, nodeId: string): string =>
  control.node(nodeId)?.description?.hostname || nodeId;

export async function askNode(
  { clock }: Pick<ImageHost, "clock">,
  control: ControlApi,
  nodeId: string,
  method: "GET" | "POST",
  route: string,
  timeoutMs: number,
): Promise<unknown> {
  using limit = timeLimit(clock, timeoutMs);
  return await nodeRequest(control, nodeId, { method, path: `/skein/v1/images/${route}`, signal: limit.signal });
}
