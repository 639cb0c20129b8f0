/**
 * The services on a manager's port: the leader's services (handled locally or forwarded), health checks, and the
 * tunnels between etcd members.
 */
import { HealthCheckResponse_ServingStatus } from "#proto/docker/swarmkit/health_pb.js";
import { memoize } from "../../../base/collections/memo.ts";
import type { Clock } from "../../../base/time/clock.ts";
import { errnoOf, messageOf, SkeinError } from "../../../base/errors.ts";
import { GrpcError, status } from "../../../base/grpc/grpc.ts";
import { addService, type CallContext, type Server } from "../../../base/grpc/grpc-server.ts";
import type { Logger } from "../../../base/log.ts";
import { type Identity, MANAGER_OU } from "../../ca/certificates.ts";
import type { NodeCredentials } from "../../ca/files.ts";
import { IMAGES_ALPN, VOLUMES_ALPN } from "../../ca/transport.ts";
import type { DataKeys } from "../../store/data-keys.ts";
import { acceptTunnel, TUNNEL_ALPN } from "../../store/etcd/tunnel.ts";
import type { Reader } from "../../store/memory.ts";
import { dialBack } from "../serving/server/dial-back.ts";
import { type Authorizer, createAuthorizer, hasWorkerRole, type Revocations } from "../common/auth.ts";
import { ipOf } from "../serving/dispatcher/claims.ts";
import { keyHandlers } from "../membership/keys/key-exchange.ts";
import {
  Callers,
  forwardingMetadata,
  isForwarded,
  refuseSecondHop,
} from "../membership/leadership/forwarded-identity.ts";
import { noLeaderNow } from "../membership/leadership/errors.ts";
import { addRoutedService, type Destination } from "../membership/leadership/forward.ts";
import type { LeaderLink } from "../membership/leadership/leader-link.ts";
import type { LeaderPoll } from "../membership/leadership/leader-poll.ts";
import { STORE_RESTART_SERVICE, STORE_SERVICE } from "../membership/leadership/store-health.ts";
import { refusalLog } from "../serving/server/rejection-log.ts";
import type { LeaderServices, LeaderHandlers } from "./leader-services.ts";
import type { SplitDetector } from "../membership/split-brain/detector.ts";
import type { ManagerOptions } from "../types.ts";
import { listenManager, type ManagerServer, type Tunnels } from "../serving/server/server.ts";
import {
  directServices,
  type PortService,
  routedServices,
  type ServiceHandlers,
  withCallerChecks,
} from "../serving/server/callers.ts";

/** How long a call waits for a leader. */
const LEADER_TIMEOUT_MS = 4_000;

/** Go's error texts. */
const listenFailures: Record<string, string> = {
  EADDRINUSE: "bind: address already in use",
  EADDRNOTAVAIL: "bind: cannot assign requested address",
  EACCES: "bind: permission denied",
};

export interface PortOptions {
  /** "ip:port" to listen on. */
  readonly listenAddr: string;
  /** The advertised "ip:port". */
  readonly addr: () => string;
  readonly nodeId: string;
  readonly clusterId: string;
  /** The local etcd's peer port, once it is running. */
  readonly peerPort: () => number | undefined;
  /** Whether this node's etcd may belong to the cluster from before a `--force-new-cluster` here. */
  readonly isForcedOut: (nodeId: string) => boolean;
  readonly splits: Pick<SplitDetector, "respond">;
  readonly gossipHosts?: ManagerOptions["gossipHosts"];
  readonly acceptImages: ManagerOptions["acceptImages"];
  readonly acceptVolumes: ManagerOptions["acceptVolumes"];
  /** Throws unless this host's etcd works. */
  readonly checkStore: () => Promise<void>;
  readonly isStoreRestarting: () => boolean;
  readonly credentials: NodeCredentials;
  readonly dataKeys: DataKeys;
  /** The store's objects, once it is open. */
  readonly view: () => Reader | undefined;
  /** The leader services; undefined unless this manager is the leader. */
  readonly leaderServices: () => LeaderServices | undefined;
  readonly link: LeaderLink;
  readonly leaderPoll: LeaderPoll;
  /** Whether the other managers have removed this one. */
  readonly removed: () => boolean;
  readonly closing: AbortSignal;
  readonly clock: Clock;
  readonly log: Logger;
}

export interface Port {
  readonly server: ManagerServer;
  /** Authorizes both direct and forwarded calls. */
  readonly authority: Authorizer;
}

type IdentityOf = (context: CallContext) => Identity | undefined;

/** State shared by the gRPC servers of all peer classes. */
interface Served {
  readonly callers: Callers;
  /** `authority` checks the original caller of a possibly forwarded call; `direct` checks the connection's peer. */
  readonly authority: Authorizer;
  readonly direct: Authorizer;
  readonly refusals: ReturnType<typeof refusalLog>;
}

export async function openPort(options: PortOptions): Promise<Port> {
  const { clock, clusterId, credentials, listenAddr, log } = options;
  const revocations = revocationsOf(options);
  let served: Served | undefined;
  const etcd: Tunnels = {
    alpn: TUNNEL_ALPN,
    accept: (socket, { cn, o, ou }) => {
      const allowed = ou === MANAGER_OU && o === clusterId && !revocations.blacklisted(cn) && !revocations.demoted(cn);
      const port = options.peerPort();
      if (allowed && !options.isForcedOut(cn) && port !== undefined) acceptTunnel(socket, port);
      else socket.destroy();
    },
  };
  const forMembers = (alpn: string, serve: PortOptions["acceptImages"]): Tunnels => ({
    alpn,
    accept: (socket, { cn, o }) => {
      const allowed = o === clusterId && !revocations.blacklisted(cn) && options.view()?.get("node", cn) !== undefined;
      if (allowed && serve) serve(socket, cn);
      else socket.destroy();
    },
  });
  const transfers = [forMembers(IMAGES_ALPN, options.acceptImages), forMembers(VOLUMES_ALPN, options.acceptVolumes)];
  const register = (grpc: Server, identityOf: IdentityOf) => {
    served ??= servedBy(options, revocations, identityOf);
    addServices(options, served, grpc);
  };
  try {
    const server = await listenManager(listenAddr, credentials, register, clock, log, [etcd, ...transfers]);
    if (!served) throw new Error("no service was registered");
    return { server, authority: served.authority };
  } catch (error) {
    if (errnoOf(error) === undefined) throw error;
    const reason = `listen tcp ${listenAddr}: ${listenFailures[errnoOf(error) ?? ""] ?? messageOf(error)}`;
    const message = `manager stopped: failed to listen on remote API address: ${reason}`;
    throw new SkeinError("unavailable", message, { cause: error });
  }
}

function revocationsOf({ clusterId, view }: PortOptions): Revocations {
  return {
    blacklisted: (id) => Object.hasOwn(view()?.get("cluster", clusterId)?.blacklistedCertificates ?? {}, id),
    demoted: (id) => hasWorkerRole(view()?.get("node", id)),
  };
}

function servedBy(
  { clock, closing, clusterId, log, view }: PortOptions,
  stored: Revocations,
  identityOf: IdentityOf,
): Served {
  const callers = new Callers(identityOf);
  // Treat unknown nodes as demoted. A removed node's blacklist entry expires with its last recorded certificate, but a
  // manager may have signed a later one for itself.
  const isUnknown = (id: string) => view()?.get("cluster", clusterId) !== undefined && !view()?.get("node", id);
  const revocations = { ...stored, demoted: (id: string) => stored.demoted(id) || isUnknown(id) };
  return {
    callers,
    authority: createAuthorizer(callers.identityOf, clusterId, revocations),
    direct: createAuthorizer(identityOf, clusterId, revocations),
    refusals: refusalLog(log, clock, closing, identityOf),
  };
}

function addServices(options: PortOptions, served: Served, grpc: Server): void {
  const { authority, direct, refusals } = served;
  for (const [name, entry] of Object.entries<PortService>(routedServices)) {
    const pick = memoize((handlers: LeaderHandlers) =>
      withCallerChecks(entry, handlers[name as keyof LeaderHandlers], authority, options.clusterId),
    );
    addRoutedService(grpc, entry.service, (context) => destination(options, served, context, pick), refusals);
  }
  const handlers = directHandlers(options, direct);
  for (const [name, entry] of Object.entries<PortService>(directServices)) {
    const checked = withCallerChecks(entry, handlers[name as keyof typeof handlers], direct, options.clusterId);
    addService(grpc, entry.service, checked, refusals);
  }
}

function directHandlers(options: PortOptions, direct: Authorizer): ServiceHandlers<typeof directServices> {
  const callerId = (context: CallContext) => direct.caller(context)?.cn ?? "";
  const isOpen = () => options.view() !== undefined && !options.removed() && !options.closing.aborted;
  return {
    health: {
      check: async ({ service }) => {
        if (service === STORE_SERVICE) await options.checkStore();
        if (service === STORE_RESTART_SERVICE && options.isStoreRestarting())
          throw new GrpcError(status.FAILED_PRECONDITION, "etcd is restarting");
        const serving = service !== "Raft" || options.leaderServices() !== undefined;
        const { NOT_SERVING, SERVING } = HealthCheckResponse_ServingStatus;
        return { status: serving ? SERVING : NOT_SERVING };
      },
    },
    directory: {
      locate: (_request, context) => {
        const view = options.view();
        if (!view) throw noLeaderNow();
        return { addr: view.get("node", callerId(context))?.managerStatus?.addr ?? "" };
      },
      dialBack: (request, context) => {
        const { worker = "", manager = "" } =
          options.view()?.get("cluster", options.clusterId)?.rootCa?.joinTokens ?? {};
        const hosts = [ipOf(options.addr()), ...(options.gossipHosts?.() ?? [])];
        return dialBack(request, { seen: ipOf(context.peer), tokens: [worker, manager], hosts });
      },
    },
    splitBrain: {
      compare: (report, context) =>
        options.splits.respond({ nodeId: callerId(context), addr: ipOf(context.peer) }, report),
    },
    dataKeys: keyHandlers(options.dataKeys, isOpen),
  };
}

/** Routes a call to the local handlers or to the leader, waiting briefly for one to be elected. */
async function destination<H>(
  { addr, clock, closing, link, listenAddr, leaderPoll, nodeId, leaderServices, removed }: PortOptions,
  { callers, direct }: Served,
  context: CallContext,
  pick: (handlers: LeaderHandlers) => H,
): Promise<Destination<H>> {
  const deadline = clock.steady() + LEADER_TIMEOUT_MS;
  for (;;) {
    if (context.signal.aborted || closing.aborted || removed()) throw noLeaderNow();
    const here = leaderServices();
    if (here) return { here: pick(here.handlers), context: callers.unwrap(context, direct) };
    // A forwarded call is not forwarded again: this manager is the leader, or is about to learn that it is.
    const leader = isForwarded(context) ? undefined : await link.reachable();
    if (leader) {
      const caller = callers.identityOf(context);
      // Recognize the local agent by its address too, because a clone of this host has the same certificate.
      const isLocal = ["127.0.0.1", "::1", ipOf(listenAddr)].includes(ipOf(context.peer));
      const from = caller?.cn === nodeId && isLocal ? addr() : context.peer;
      return { channel: leader.channel, metadata: forwardingMetadata(caller, from), signal: leader.gone };
    }
    if (clock.steady() > deadline) {
      refuseSecondHop(context);
      throw noLeaderNow();
    }
    await leaderPoll.next().catch(() => {});
  }
}
