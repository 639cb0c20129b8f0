/** The refusal that a removed node gets, in Docker's words, and the problem that it causes when it is back. */
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import { GrpcError, grpcCodeOf, grpcMessageOf, status } from "../../base/grpc/grpc.ts";

const reasonFor = (nodeId: string) => `node ${nodeId} was removed from swarm`;

export const removalRefusal = (nodeId: string): GrpcError =>
  new GrpcError(status.PERMISSION_DENIED, `Permission denied: ${reasonFor(nodeId)}`);

export const isRemovalRefusal = (error: unknown, nodeId: string): boolean =>
  grpcCodeOf(error) === status.PERMISSION_DENIED && grpcMessageOf(error).includes(reasonFor(nodeId));

/** The removed nodes whose hosts run as members nevertheless. */
export const returnedHosts = ({ blacklistedCertificates = {} }: Partial<Pick<Cluster, "blacklistedCertificates">>) =>
  Object.entries(blacklistedCertificates).flatMap(([nodeId, { hostname, returnedAt }]) =>
    returnedAt ? { nodeId, name: hostname || nodeId, addr: returnedAt } : [],
  );
