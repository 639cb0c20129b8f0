/** Finds the nodes that a service's own placement allows, by the scheduler's rules. */
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { meets, parseConstraints } from "../../../swarm/manager/deciding/records/constraints.ts";
import type { SurveyedNode, SwarmSurvey } from "./inputs.ts";
import type { ComposeService } from "./project.ts";

const asObject = ({ id, name, address, traits }: SurveyedNode) =>
  create(NodeSchema, {
    id,
    role: traits?.role === "manager" ? NodeRole.MANAGER : NodeRole.WORKER,
    spec: { annotations: { labels: { ...traits?.labels } } },
    description: { hostname: name, engine: { labels: { ...traits?.engineLabels } }, platform: { ...traits?.platform } },
    status: { addr: address },
  });

export const isManagerNode = (nodeId: string, swarm: SwarmSurvey): boolean =>
  nodeId === swarm.nodeId || swarm.nodes.some(({ id, traits }) => id === nodeId && traits?.role === "manager");

export function allowedNodeIds({ deploy }: ComposeService, { nodes }: SwarmSurvey): string[] {
  try {
    const constraints = parseConstraints(deploy.placement.constraints);
    return nodes.flatMap((node) => (meets(asObject(node), constraints) ? node.id : []));
  } catch {
    // The managers report an invalid constraint.
    return [];
  }
}
