/** The routes of `docker node` (/nodes): list, inspect, update and remove. */
import { NodeSpec_Membership } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { empty, json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { nodeSpec, nodeSpecToProto, nodeToJson } from "./convert/node.ts";
import { acceptFilters, byEnum, byLabels, byPrefix } from "./filters.ts";
import { controlOf, findNode, nodeHostname, nodeName, type SwarmApi, swarmRoute, versionParameter } from "./lookup.ts";

const knownFilters = ["name", "id", "label", "role", "membership", "node.label"];

export function nodeRoutes(api: SwarmApi): ApiRoute[] {
  return [
    swarmRoute("GET", "/nodes", (request) => {
      const filters = request.query.filters();
      const control = controlOf(api);
      acceptFilters(filters, knownFilters);
      const nodes = control
        .nodes()
        .filter(
          (node) =>
            [nodeHostname(node), nodeName(node)].some((name) => byPrefix(filters, "name", name)) &&
            byPrefix(filters, "id", node.id) &&
            byLabels(filters, "label", node.description?.engine?.labels) &&
            byLabels(filters, "node.label", node.spec?.annotations?.labels) &&
            byEnum(filters, "role", NodeRole, node.role) &&
            byEnum(filters, "membership", NodeSpec_Membership, node.spec?.membership ?? 0),
        );
      return json(nodes.map(nodeToJson));
    }),

    swarmRoute("GET", "/nodes/:id", ({ params }) => json(nodeToJson(findNode(controlOf(api), params.id)))),

    swarmRoute("DELETE", "/nodes/:id", async ({ params, query }) => {
      const control = controlOf(api);
      await control.removeNode(findNode(control, params.id).id, query.bool("force"));
      return empty(200);
    }),

    swarmRoute("POST", "/nodes/:id/update", async (request) => {
      const body = await request.json(nodeSpec);
      const version = versionParameter(request, "node");
      const control = controlOf(api);
      const node = findNode(control, request.params.id);
      const spec = nodeSpecToProto(body);
      // Docker's API has no membership field, so the current value is preserved.
      if (node.spec) spec.membership = node.spec.membership;
      await control.updateNode(node.id, version, spec);
      return empty(200);
    }),
  ];
}
