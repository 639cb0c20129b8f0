/** The refusals that a removed and an unknown node get, in Docker's words, and the removed nodes that are back. */
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import { GrpcError, grpcCodeOf, grpcMessageOf, status } from "../../base/grpc/grpc.ts";

const reasonFor = (nodeId: string) => `node ${nodeId} was removed from swarm`;

export const removalRefusal = (nodeId: string): GrpcError =>
  new GrpcError(status.PERMISSION_DENIED, `Permission denied: ${reasonFor(nodeId)}`);

export const isRemovalRefusal = (error: unknown, nodeId: string): boolean =>
  grpcCodeOf(error) === status.PERMISSION_DENIED && grpcMessageOf(error).includes(reasonFor(nodeId));

const NODE_NOT_FOUND = "node not found";

/** For a node with a valid certificate that the store does not have, as after the restore of an earlier backup. */
export const unknownNodeRefusal = (): GrpcError => new GrpcError(status.UNKNOWN, NODE_NOT_FOUND);

export const isUnknownNodeRefusal = (error: unknown): boolean =>
  grpcCodeOf(error) === status.UNKNOWN && grpcMessageOf(error) === NODE_NOT_FOUND;

/** The removed nodes whose hosts run as members nevertheless. */
export const returnedHosts = ({ blacklistedCertificates = {} }: Partial<Pick<Cluster, "blacklistedCertificates">>) =>
  Object.entries(blacklistedCertificates).flatMap(([nodeId, { hostname, returnedAt }]) =>
    returnedAt ? { nodeId, name: hostname || nodeId, addr: returnedAt } : [],
  );
