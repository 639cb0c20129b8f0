/** /skein/v1/transfers: what managers ask of a node to move a volume. `swarm/volumes/transfers.ts` has the contract. */
import { systemClock } from "../../base/time/clock.ts";
import { connectThroughManager } from "../../engine/swarm/volumes/connect.ts";
import { listOldCopies, removeOldCopy } from "../../engine/swarm/volumes/old-copies.ts";
import { volumeCalls } from "../../swarm/calls/volume-calls.ts";
import type { Engine } from "../../engine/types.ts";
import { json } from "../http/reply.ts";
import { type ApiRoute, route } from "../http/router.ts";
import { nodeRoute } from "./node-route.ts";

/** These routes work on workers too, so they do not wait for a manager's store (see `read-barrier.ts`). */
export function volumeTransferRoutes(engine: Engine): ApiRoute[] {
  return [
    // The volume transfers that have left state on this node and have not ended.
    nodeRoute(volumeCalls.unfinished, () => engine.transfers.unfinished()),
    // The state, size and users of volumes, and this node's free space.
    nodeRoute(volumeCalls.survey, ({ volumes, ...options }) => engine.transfers.survey(volumes, options)),
    // Makes this node the target of a transfer.
    nodeRoute(volumeCalls.prepare, async (request) => {
      await engine.transfers.prepare(request);
      return {};
    }),
    // Starts a copy pass from this node to the target, or reports its progress.
    nodeRoute(volumeCalls.copy, (request) => engine.transfers.copy(request)),
    // Connects to a manager to receive a volume.
    nodeRoute(volumeCalls.receive, async ({ sourceNodeId, managerId, token, ...step }) => {
      const host = { node: () => engine.swarm, clock: systemClock };
      await engine.transfers.receive(step, sourceNodeId, () =>
        connectThroughManager(host, managerId, { op: "receive", token }),
      );
      return {};
    }),
    // Forbids any use of a transfer's volumes.
    nodeRoute(volumeCalls.seal, async (request) => {
      await engine.transfers.seal(request);
      return {};
    }),
    // Completes or undoes a transfer, and returns the outcome that this node has applied.
    nodeRoute(volumeCalls.end, async (request) => ({ outcome: await engine.transfers.end(request) })),
    // Assigns identities to volumes, keeps superseded volumes as old copies, and returns the volumes with an identity.
    nodeRoute(volumeCalls.syncCopies, (request) => engine.transfers.syncCopies(request)),
    // The old copies of volumes on this node.
    nodeRoute(volumeCalls.oldCopies, () => engine.transfers.oldCopies()),
    // Deletes an old copy on this node.
    nodeRoute(volumeCalls.removeOldCopy, async ({ id, volume }) => {
      await engine.transfers.removeOldCopy(id, volume);
      return {};
    }),
    // The old copies of volumes on all nodes or, on a node that is not a manager, only its own.
    route("GET", "/skein/v1/old-copies", async () => json(await listOldCopies(engine, systemClock))),
    // Deletes an old copy on the node with the ID `node`, by default this one.
    route("DELETE", "/skein/v1/old-copies/:id/:volume", async ({ params, query }) => {
      await removeOldCopy(engine, query.string("node"), params.id, params.volume);
      return json({});
    }),
  ];
}
