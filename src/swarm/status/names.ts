/** The names under which users know the swarm's objects. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";

export const nameOf = (object: { spec?: { annotations?: { name: string } | undefined } | undefined }): string =>
  object.spec?.annotations?.name ?? "";

export const nodeNameOf = (node: Node | undefined): string =>
  node === undefined ? "" : nameOf(node) || node.description?.hostname || node.id;
export const nodeNameById = (swarm: { node(id: string): Node | undefined }, id: string): string =>
  nodeNameOf(swarm.node(id)) || id;

/** What selects a node in a command. A host that has joined again shares its name with its former node. */
export const nodeReference = (id: string, name: string, nodes: readonly Node[]): string =>
  nodes.some((other) => other.id !== id && nodeNameOf(other) === name) ? id : name;

/** What `service ps` shows for the pending tasks of a stopped service. */
export const stoppedText = "the service is stopped; skein compose start or skein deploy starts it";
