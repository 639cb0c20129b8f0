/**
 * Who may call each gRPC method of a manager's port. The port serves only the services of this table, and checks the
 * caller before a handler runs. A method that is missing here fails the type check.
 */
import type { DescMethod, DescService } from "@bufbuild/protobuf";
import { CA, NodeCA } from "#proto/docker/swarmkit/ca_pb.js";
import { Dispatcher } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { Health } from "#proto/docker/swarmkit/health_pb.js";
import { LogBroker, Logs } from "#proto/docker/swarmkit/logbroker_pb.js";
import { RaftMembership } from "#proto/docker/swarmkit/raftmember_pb.js";
import { ResourceAllocator } from "#proto/docker/swarmkit/resource_pb.js";
import { Hosts } from "#proto/skein/swarm/hosts_pb.js";
import { DataKeys, Managers } from "#proto/skein/swarm/managers_pb.js";
import { Directory, Nodes, SplitBrain } from "#proto/skein/swarm/nodes_pb.js";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { AnyHandler, CallContext, Handlers } from "../../../../base/grpc/grpc-server.ts";
import { MANAGER_OU } from "../../../ca/certificates.ts";
import { type Authorizer, anyNode, managersOnly } from "../../common/auth.ts";

/** A demoted manager counts among the `nodes`. `manager certificates` includes demoted and removed managers. */
type CallerGroup = "anyone" | "nodes" | "managers" | "manager certificates";

type CallerRule<Request> = CallerGroup | ((request: Request) => CallerGroup);

type CallerRules<S> = {
  readonly [Method in keyof Handlers<S>]: Handlers<S>[Method] extends (
    request: infer Request,
    context: never,
  ) => unknown
    ? CallerRule<Request>
    : never;
};

export interface PortService<S extends DescService = DescService> {
  readonly service: S;
  readonly callers: Readonly<Record<string, CallerRule<never>>>;
}

const withCallers = <S extends DescService>(service: S, callers: NoInfer<CallerRules<S>>): PortService<S> => ({
  service,
  callers,
});

export type ServiceHandlers<Table extends Record<string, PortService>> = {
  readonly [Name in keyof Table]: Handlers<Table[Name]["service"]>;
};

/** The leader handles these, and the other managers forward them to it. */
export const routedServices = {
  ca: withCallers(CA, { getRootCACertificate: "anyone", getUnlockKey: "managers" }),
  // A host that joins or is readmitted has no valid certificate, so the handlers check its token.
  nodeCa: withCallers(NodeCA, { issueNodeCertificate: "anyone", nodeCertificateStatus: "anyone" }),
  nodes: withCallers(Nodes, {
    readmit: "anyone",
    probeJoin: "anyone",
    checkRemoval: "anyone",
    reportDuplicate: "nodes",
  }),
  dispatcher: withCallers(Dispatcher, {
    session: "nodes",
    heartbeat: "nodes",
    updateTaskStatus: "nodes",
    updateVolumeStatus: "nodes",
    tasks: "nodes",
    assignments: "nodes",
    reportDeletedVolumes: "nodes",
  }),
  broker: withCallers(LogBroker, { listenSubscriptions: "nodes", publishLogs: "nodes" }),
  logs: withCallers(Logs, { subscribeLogs: "managers" }),
  resources: withCallers(ResourceAllocator, { attachNetwork: "nodes", detachNetwork: "nodes" }),
  raft: withCallers(RaftMembership, { join: "managers" }),
  managers: withCallers(Managers, {
    join: "managers",
    leave: ({ node }) => (node ? "nodes" : "managers"),
    // An empty method is a probe, which writes nothing.
    write: ({ method }) => (method === "" ? "nodes" : "managers"),
    checkMember: "managers",
    withdraw: "nodes",
  }),
  hosts: withCallers(Hosts, { listen: "nodes", answer: "nodes", call: "managers" }),
};

/** Every manager handles these itself. */
export const directServices = {
  health: withCallers(Health, { check: "managers" }),
  directory: withCallers(Directory, { locate: "managers", dialBack: "nodes" }),
  // This must admit managers that were demoted or removed on this side of a split, and do not know it.
  splitBrain: withCallers(SplitBrain, { compare: "manager certificates" }),
  dataKeys: withCallers(DataKeys, { keep: "managers", tell: "managers" }),
};

/** Wraps each handler of a service in the check of its callers. */
export function withCallerChecks(
  { service, callers }: PortService,
  handlers: object,
  authorizer: Authorizer,
  clusterId: string,
): Handlers<DescService> {
  const check = (group: CallerGroup, context: CallContext): void => {
    if (group === "anyone") return;
    if (group !== "manager certificates") {
      authorizer.require(context, group === "nodes" ? anyNode : managersOnly);
      return;
    }
    const caller = authorizer.caller(context);
    if (caller?.ou !== MANAGER_OU || caller.o !== clusterId) {
      throw new GrpcError(status.PERMISSION_DENIED, "Permission denied: a manager's certificate is required");
    }
  };
  const guard = ({ localName, name }: DescMethod): AnyHandler => {
    const rule = callers[localName];
    const handler = (handlers as Record<string, AnyHandler>)[localName];
    if (!rule || !handler) throw new Error(`${service.typeName}/${name} needs both its callers and a handler`);
    return (request, context) => {
      check(typeof rule === "string" ? rule : rule(request as never), context);
      return handler(request, context);
    };
  };
  return Object.fromEntries(
    service.methods.map((method) => [method.localName, guard(method)]),
  ) as Handlers<DescService>;
}
