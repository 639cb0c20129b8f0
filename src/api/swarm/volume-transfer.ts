/** /skein/v1/transfers: what managers ask of a node to move a volume. `swarm/volumes/transfers.ts` has the contract. */
import type * as z from "zod";
import { invalid } from "../../base/errors.ts";
import { anything } from "../../base/go-json.ts";
import { systemClock } from "../../base/time/clock.ts";
import { connectTo } from "../../engine/swarm/volumes/connect.ts";
import { listOldCopies, removeOldCopy } from "../../engine/swarm/volumes/old-copies.ts";
import { transferRequests } from "../../swarm/volumes/remote-transfers.ts";
import type { Engine } from "../../engine/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRequest } from "../http/request.ts";
import { type ApiRoute, remoteRoute, route } from "../http/router.ts";

export async function bodyOf<T>(request: ApiRequest, schema: z.ZodType<T>): Promise<T> {
  const body = await request.json(anything, { required: true });
  const { data, error } = schema.safeParse(body, {
    error: ({ input }) => (input === undefined ? "missing" : undefined),
  });
  if (!error) return data;
  throw invalid(error.issues.map(({ path, message }) => `${path.join(".") || "body"}: ${message}`).join("; "));
}

/** These work on workers too, and need no read barrier. */
export function volumeTransferRoutes(engine: Engine): ApiRoute[] {
  return [
    // The volume transfers that have left state on this node and have not ended.
    remoteRoute("GET", "/skein/v1/transfers", async () => json(await engine.transfers.unfinished())),
    // The state, size and users of volumes, and this node's free space.
    remoteRoute("POST", "/skein/v1/transfers/survey", async (request) => {
      const { volumes, measure } = await bodyOf(request, transferRequests.survey);
      return json(await engine.transfers.survey(volumes, { measure }));
    }),
    // Makes this node the target of a transfer.
    remoteRoute("POST", "/skein/v1/transfers/prepare", async (request) => {
      await engine.transfers.prepare(await bodyOf(request, transferRequests.prepare));
      return json({});
    }),
    // Starts a pass from this node to the target, or reports its progress.
    remoteRoute("POST", "/skein/v1/transfers/copy", async (request) =>
      json(await engine.transfers.copy(await bodyOf(request, transferRequests.copy))),
    ),
    // Connects to a manager to receive a volume.
    remoteRoute("POST", "/skein/v1/transfers/receive", async (request) => {
      const { sourceNodeId, managerId, token, ...step } = await bodyOf(request, transferRequests.receive);
      const host = { node: () => engine.swarm, clock: systemClock };
      await engine.transfers.receive(step, sourceNodeId, () => connectTo(host, managerId, { op: "receive", token }));
      return json({});
    }),
    // Forbids any use of a transfer's volumes.
    remoteRoute("POST", "/skein/v1/transfers/seal", async (request) => {
      await engine.transfers.seal(await bodyOf(request, transferRequests.seal));
      return json({});
    }),
    // Completes or undoes a transfer, and returns the outcome that this node has applied.
    remoteRoute("POST", "/skein/v1/transfers/end", async (request) =>
      json({ outcome: await engine.transfers.end(await bodyOf(request, transferRequests.end)) }),
    ),
    // Gives volumes an identity, keeps superseded ones as old copies, and returns those that have an identity.
    remoteRoute("POST", "/skein/v1/transfers/copies", async (request) =>
      json(await engine.transfers.syncCopies(await bodyOf(request, transferRequests.syncCopies))),
    ),
    // The old copies of volumes on this node.
    remoteRoute("GET", "/skein/v1/transfers/old-copies", async () => json(await engine.transfers.oldCopies())),
    // Deletes an old copy on this node.
    remoteRoute("DELETE", "/skein/v1/transfers/old-copies/:id/:volume", async ({ params }) => {
      await engine.transfers.removeOldCopy(params.id, params.volume);
      return json({});
    }),
    // The old copies of volumes on all nodes, or on this one if it is no manager.
    route("GET", "/skein/v1/old-copies", async () => json(await listOldCopies(engine, systemClock))),
    // Deletes an old copy on the node with the ID `node`, by default this one.
    route("DELETE", "/skein/v1/old-copies/:id/:volume", async ({ params, query }) => {
      await removeOldCopy(engine, query.string("node"), params.id, params.volume);
      return json({});
    }),
  ];
}
