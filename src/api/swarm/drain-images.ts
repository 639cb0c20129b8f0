/** /skein/v1: keeps the swarm's own images when the node that has them is removed or lost. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf } from "../../base/errors.ts";
import { replicateImages } from "../../engine/swarm/images/replicate.ts";
import { unpullableImages } from "../../engine/swarm/images/uses.ts";
import { imageCalls } from "../../swarm/calls/image-calls.ts";
import { stackOf } from "../../swarm/specs/start-order.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { moveNodesOf } from "../../swarm/volumes/move-nodes.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, findNode, nodeOf, type SwarmApi, swarmRoute } from "./lookup.ts";

export function drainImageRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Copies to this manager the node's images that a service or its rollback needs, and that may be in no registry.
    swarmRoute("POST", "/skein/v1/nodes/:id/drain/images", async ({ params, signal }) => {
      const control = controlOf(api);
      const node = findNode(control, params.id);
      const nodes = (api.moveNodes ?? moveNodesOf)(control);
      const platform = `linux/${node.description?.platform?.architecture}`;
      const failures: { service: string; reason: string }[] = [];
      for (const { service, task, reference } of unpullableImages(control.services())) {
        try {
          if (await nodes.caller(node.id, signal)(imageCalls.holds, { reference, platform }))
            await nodes.fetchImage(nodeOf(api).local().nodeId, task, signal);
        } catch (error) {
          failures.push({ service: nameOf(service), reason: messageOf(error) });
        }
      }
      return json({ failures });
    }),

    // Leaves each image that only the swarm has on two nodes. With `stack`, only that stack's images count.
    swarmRoute("POST", "/skein/v1/images/replicate", async ({ query, signal }) => {
      const control = controlOf(api);
      const nodes = (api.moveNodes ?? moveNodesOf)(control);
      const stack = query.string("stack");
      const services = control.services().filter(({ spec }) => stack === "" || stackOf(spec) === stack);
      const fetch = (nodeId: string, task: Task) => nodes.fetchImage(nodeId, task, signal);
      return json({ failures: await replicateImages(services, control.nodes(), fetch) });
    }),
  ];
}
