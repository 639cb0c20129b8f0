/** The ports on which a task's spec says that it serves. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { PortConfig_Protocol } from "#proto/docker/swarmkit/types_pb.js";
import { domainLabels } from "../../base/net/https-labels.ts";

/** The targets of the task's published TCP ports, and the ports of its domains. */
export const servedPorts = ({ endpoint, serviceAnnotations }: Task): number[] => [
  ...(endpoint?.ports ?? []).flatMap(({ protocol, targetPort }) =>
    protocol === PortConfig_Protocol.TCP && targetPort > 0 ? targetPort : [],
  ),
  ...domainLabels(serviceAnnotations?.labels).map(({ port }) => port),
];
