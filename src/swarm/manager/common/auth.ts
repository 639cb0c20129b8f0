/** Role-based authorization of gRPC calls. Refusals are PERMISSION_DENIED, as Docker's nodes expect. */
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { GrpcError, status } from "../../../base/grpc/grpc.ts";
import type { CallContext } from "../../../base/grpc/grpc-server.ts";
import { type Identity, MANAGER_OU, WORKER_OU } from "../../ca/certificates.ts";
import { removalRefusal } from "../../status/removal.ts";

export const managersOnly = [MANAGER_OU];
export const anyNode = [MANAGER_OU, WORKER_OU];

export interface Authorizer {
  /** The caller's identity, if it presented a certificate from this swarm's CA. */
  caller(context: CallContext): Identity | undefined;
  /** Returns the caller if it has one of these roles; throws PERMISSION_DENIED otherwise. */
  require(context: CallContext, roles: readonly string[]): Identity;
  /** Whether the caller has a manager certificate but is no longer a manager. */
  isDemoted(caller: Identity): boolean;
}

/** Changes to a node since its certificate was issued. */
export interface Revocations {
  /** Whether its certificate was revoked. */
  blacklisted(nodeId: string): boolean;
  /** Whether it was demoted, in which case its manager certificate grants only worker rights. */
  demoted(nodeId: string): boolean;
}

export function createAuthorizer(
  identityOf: (context: CallContext) => Identity | undefined,
  clusterId: string,
  { blacklisted, demoted }: Revocations,
): Authorizer {
  const isDemoted = ({ cn, ou }: Identity) => ou === MANAGER_OU && demoted(cn);
  const denied = (why: string) => new GrpcError(status.PERMISSION_DENIED, `Permission denied: ${why}`);
  return {
    caller: identityOf,
    require(context, roles) {
      const caller = identityOf(context);
      if (!caller) throw denied("unauthorized peer role: no client certificates in request");
      if (caller.o !== clusterId) {
        throw denied(`unauthorized peer role: remote certificate organization: ${caller.o}, expected: ${clusterId}`);
      }
      if (blacklisted(caller.cn)) throw removalRefusal(caller.cn);
      const role = isDemoted(caller) ? WORKER_OU : caller.ou;
      if (!roles.includes(role)) {
        throw denied(`unauthorized peer role: remote certificate role: ${role}, expected one of: ${roles.join(", ")}`);
      }
      return caller;
    },
    isDemoted,
  };
}

export const hasWorkerRole = (node: Node | undefined): boolean =>
  node?.role === NodeRole.WORKER && node.spec?.desiredRole === NodeRole.WORKER;
