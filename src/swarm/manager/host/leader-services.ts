/**
 * The services that run only on the leader: the reconcile loops and the handlers for nodes and users. They start from
 * the store and stop as soon as leadership is lost, since all their state is in the store.
 */
import type { RaftMembership } from "#proto/docker/swarmkit/raftmember_pb.js";
import type { Managers } from "#proto/skein/swarm/managers_pb.js";
import { GrpcError, status } from "../../../base/grpc/grpc.ts";
import { nodeNameOf } from "../../status/names.ts";
import type { Handlers } from "../../../base/grpc/grpc-server.ts";
import type { Logger } from "../../../base/log.ts";
import { probeTcp } from "../../../base/net/tcp-probe.ts";
import type { Clock } from "../../../base/time/clock.ts";
import { startHttps } from "../../https/leader.ts";
import { runLego } from "../../https/lego.ts";
import { testDomain } from "../../https/outside.ts";
import { moveNodesOf } from "../../volumes/move-nodes.ts";
import type { DataKeys } from "../../store/data-keys.ts";
import type { ObjectStore } from "../../store/store.ts";
import type { ControlApi, Executor } from "../../types.ts";
import { CaServer } from "../membership/ca/ca-server.ts";
import { ExternalCas } from "../membership/ca/external-cas.ts";
import { RootRotator } from "../membership/ca/root-rotation.ts";
import { Signing } from "../membership/ca/signing.ts";
import { createControl } from "../serving/control/control.ts";
import { startControlLoops } from "./control-loops.ts";
import { ipOf } from "../serving/dispatcher/claims.ts";
import { Dispatcher } from "../serving/dispatcher/dispatcher.ts";
import { ReturnedHosts } from "../serving/dispatcher/returned-hosts.ts";
import { KeyManager } from "../membership/keys/network-keys.ts";
import type { DataKeyRotation } from "../membership/leadership/data-key-rotation.ts";
import { noLeaderNow } from "../membership/leadership/errors.ts";
import type { Members } from "../membership/leadership/members.ts";
import { MembershipReconciler } from "../membership/leadership/membership.ts";
import type { ProbeLink } from "../membership/leadership/probes.ts";
import { performWrite } from "../membership/leadership/writes.ts";
import { LogBroker } from "../serving/logs/log-broker.ts";
import { resourceHandlers } from "../serving/server/attachment-api.ts";
import { type Authorizer, anyNode, managersOnly } from "../common/auth.ts";
import { NodeTunnelBroker } from "../serving/server/node-tunnels.ts";
import { splitAddress } from "../serving/server/server.ts";
import { lostBy } from "../common/tasks.ts";
import { updateCheck } from "../deciding/volumes/moves/preflight.ts";
import { VolumeMover } from "../deciding/volumes/moves/mover.ts";
import type { routedServices, ServiceHandlers } from "../serving/server/callers.ts";
import { answerJoinProbe } from "../serving/server/join-probe.ts";
import { startJournal } from "../deciding/journal/journal.ts";

export type LeaderHandlers = ServiceHandlers<typeof routedServices>;

export interface LeaderServicesOptions {
  readonly store: ObjectStore;
  readonly nodeId: string;
  readonly clusterId: string;
  /** The advertised "ip:port". */
  readonly addr: string;
  readonly authority: Authorizer;
  readonly members: Members;
  readonly dataKeys: DataKeys;
  readonly freshKeys: () => DataKeyRotation;
  /** This manager's current certificate and key. */
  readonly credentials: () => { certPem: string; keyPem: string };
  readonly probe: (addr: string, service: string) => ProbeLink;
  /** Called before each user write. Returns false unless a quorum confirms that this manager is the leader. */
  readonly confirmLead: () => Promise<boolean>;
  readonly isSilent?: ((host: string) => boolean | undefined) | undefined;
  readonly probePorts?: Executor["probePorts"] | undefined;
  readonly natEndpoints?: Executor["natEndpoints"] | undefined;
  readonly probeGossipPort?: Executor["probeGossipPort"] | undefined;
  readonly clock: Clock;
  readonly log: Logger;
}

export interface LeaderServices {
  readonly handlers: LeaderHandlers;
  readonly control: ControlApi;
  /** Stops the services and disconnects the nodes, which then look for another manager. */
  close(): void;
}

export function startLeaderServices(options: LeaderServicesOptions): LeaderServices {
  const { addr, authority, clock, clusterId, log, members, nodeId, store } = options;
  const ca = new CaServer(store, clusterId, authority, clock, log);
  const authorities = new ExternalCas(options.credentials, clock, log);
  const dispatcher = new Dispatcher({
    store,
    clusterId,
    authority,
    clock,
    log,
    managerId: nodeId,
    managerHost: splitAddress(addr).host,
    isSilent: options.isSilent,
    probe: options.probeGossipPort ?? probeTcp,
    natEndpoints: options.natEndpoints,
  });
  const broker = new LogBroker(store, authority, clock);
  const tunnels = new NodeTunnelBroker(authority, clock, (id) => nodeNameOf(store.view.get("node", id)) || id);
  const stopWatching = store.onCommit((changes) => {
    for (const lost of changes.map(lostBy)) if (lost !== undefined) tunnels.disconnect(lost);
  });
  const nodes = moveNodesOf({ connect: (id) => tunnels.call(id), node: (id) => store.view.get("node", id) });
  const controlLoops = startControlLoops(
    store,
    clusterId,
    clock,
    log,
    nodes.fetchImage,
    updateCheck(nodes),
    nodes.caller,
    dispatcher.reportTimes.hasReported,
  );
  const membership = new MembershipReconciler({ store, members, nodeId, addr, probe: options.probe, clock, log });
  const freshKeys = options.freshKeys();
  const returnedHosts = new ReturnedHosts(options);
  const loops = [
    returnedHosts,
    controlLoops,
    startJournal(store, clock, log),
    new KeyManager(store, clusterId, clock, log),
    new Signing(store, clusterId, authorities, clock, log),
    new RootRotator(store, clusterId, options.probe, clock, log),
    membership,
    freshKeys,
  ];
  const control = createControl({
    store,
    clusterId,
    clock,
    authorities,
    allocated: () => controlLoops.allocator.state,
    awaitTaskReports: () => dispatcher.awaitTaskReports(),
    logs: broker,
    connect: (id) => tunnels.call(id),
    checkManagers: (except) => membership.checkManagers(except),
    underFreshKey: (work) => freshKeys.use(work),
  });
  const mover = new VolumeMover(store, nodes, clock, log);
  const https = startHttps({
    store,
    control,
    caller: nodes.caller,
    authority: { testDomain, obtain: (request) => runLego(nodeId, request) },
    clock,
    log,
  });
  return {
    control,
    handlers: {
      ca: ca.root(),
      nodeCa: ca.node(),
      dispatcher: dispatcher.handlers(),
      broker: broker.broker(),
      logs: broker.logs(),
      resources: resourceHandlers(store, authority, clock),
      raft: raftRefusal(authority, store),
      managers: managerHandlers(options, dispatcher, membership, control),
      hosts: tunnels.handlers(),
      nodes: {
        readmit: (request, context) => ca.readmit(request, context),
        probeJoin: (request, context) => {
          ca.requireToken(request.token, context);
          return answerJoinProbe(request, ipOf(context.peer), options.probePorts);
        },
        checkRemoval: (request, context) => ({ proof: returnedHosts.prove(request, ipOf(context.peer)) }),
        reportDuplicate: (_request, context) => {
          dispatcher.duplicate(authority.require(context, anyNode).cn, context.peer);
          return {};
        },
      },
    },
    close() {
      for (const loop of [...loops, https, mover]) loop.close();
      dispatcher.close();
      broker.close();
      stopWatching();
      tunnels.close();
      ca.close();
    },
  };
}

function managerHandlers(
  { authority, confirmLead, dataKeys, store }: LeaderServicesOptions,
  dispatcher: Dispatcher,
  membership: MembershipReconciler,
  control: ControlApi,
): Handlers<typeof Managers> {
  return {
    join: async ({ addr, schemaVersion }, context) => {
      const { cn } = authority.require(context, managersOnly);
      const members = await membership.join(cn, addr, schemaVersion);
      const addrOf = (nodeId: string) => store.view.get("node", nodeId)?.managerStatus?.addr ?? "";
      const keys = dataKeys.list;
      return {
        members: members.map((member) => ({ ...member, addr: addrOf(member.nodeId) })),
        dataKeys: keys,
        dataKey: (!dataKeys.ring && keys.find(({ generation }) => generation === 0)?.key) || new Uint8Array(),
      };
    },
    leave: async ({ node, permanent }, context) => {
      if (node) {
        dispatcher.left(authority.require(context, anyNode).cn, context.peer, permanent);
        return {};
      }
      await membership.leave(authority.require(context, managersOnly).cn, context.signal);
      return {};
    },
    checkMember: async (_request, context) => ({
      isMissing: await membership.isMissing(authority.require(context, managersOnly).cn),
    }),
    withdraw: async (_request, context) => {
      const { cn } = authority.require(context, anyNode);
      if (store.view.get("node", cn)?.description) {
        throw new GrpcError(status.FAILED_PRECONDITION, `node ${cn} has completed its join`);
      }
      await membership.leave(cn, context.signal);
      await control.removeNode(cn, true);
      return {};
    },
    write: async (request) => {
      // An empty method is a probe: a promoted node checks whether its managers are Docker's before it has a manager
      // certificate.
      if (request.method === "") return {};
      if (!(await confirmLead())) throw noLeaderNow();
      return performWrite(control, request, () => store.revision);
    },
  };
}

/** Rejects Docker managers, which replicate their own store with Raft and so cannot join as managers. */
function raftRefusal(authority: Authorizer, store: ObjectStore): Handlers<typeof RaftMembership> {
  return {
    join: async (_request, context) => {
      const { cn } = authority.require(context, managersOnly);
      await store.update((tx) => {
        const node = tx.get("node", cn);
        if (node && !node.managerStatus) tx.remove("node", cn);
      });
      throw new GrpcError(
        status.FAILED_PRECONDITION,
        "this swarm is managed by Skein, whose managers keep their state in etcd: a Docker node can join it as a worker only",
      );
    },
  };
}
