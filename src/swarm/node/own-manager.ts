/** Loads and starts this host's manager. */
import { join } from "node:path";
import { RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import type { Logger } from "../../base/log.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { StoreCopyOptions } from "../manager/membership/store/store-copy.ts";
import type { BootstrapCluster, BootstrapOptions, Manager, ManagerOptions, StartManager } from "../manager/types.ts";
import { stopOrphanedEtcd } from "../store/etcd/orphans.ts";
import type { Executor, InitRequest } from "../types.ts";
import type { StoredNode } from "./state-file.ts";

/** The functions that create a manager. */
export interface ManagerFactory {
  readonly bootstrapCluster: BootstrapCluster;
  readonly startManager: StartManager;
}

/** Loads the manager's code on demand, since workers do not need it. */
export const ownManagers: ManagerFactory = {
  bootstrapCluster: async (...given) => (await import("../manager/manager.ts")).bootstrapCluster(...given),
  startManager: async (options) => (await import("../manager/manager.ts")).startManager(options),
};

/** See `manager/membership/ca/self-renewal.ts`. */
export const loadAndSignOwnCertificate = async (options: StoreCopyOptions) =>
  (await import("../manager/membership/ca/self-renewal.ts")).signOwnCertificate(options);

/** The dependencies of this host's manager. */
export interface ManagerParts {
  readonly stateDir: string;
  readonly managers: ManagerFactory;
  readonly executor: Executor;
  readonly clock: Clock;
  readonly log: Logger;
}

/**
 * Stops an etcd that a crashed daemon left running. This is needed on a host that will not start a manager, since a
 * starting manager adopts such a process.
 */
export const stopLeftoverEtcd = ({ clock, stateDir }: Pick<ManagerParts, "clock" | "stateDir">): Promise<void> =>
  stopOrphanedEtcd(join(stateDir, "etcd"), clock);

export interface ManagerStart {
  /** Set for `swarm init`, with or without --force-new-cluster. */
  readonly init?: (InitRequest & Pick<BootstrapOptions, "keys">) | undefined;
  /** The managers to join through, as "host:port". */
  readonly remotes: () => readonly string[];
  readonly onJoinRefusal?: ManagerOptions["onJoinRefusal"];
  readonly signal?: AbortSignal | undefined;
}

/** Starts the manager of a node with this state; rejects as `StartManager` does. */
export function startOwnManager(
  { clock, executor, log, managers, stateDir }: ManagerParts,
  { advertiseAddr, listenAddr }: StoredNode,
  { init, onJoinRefusal, remotes, signal }: ManagerStart,
): Promise<Manager> {
  return managers.startManager({
    stateDir,
    listenAddr,
    advertiseAddr,
    remotes,
    onJoinRefusal,
    log,
    clock,
    ...(init ? { bootstrap: { ...init, clusterSpec: init.spec } } : {}),
    ...(signal ? { signal } : {}),
    isSilent: (host) => executor.isSilent?.(host),
    probePorts: executor.probePorts?.bind(executor),
    natEndpoints: executor.natEndpoints?.bind(executor),
    probeGossipPort: executor.probeGossipPort?.bind(executor),
    gossipHosts: executor.gossipHosts?.bind(executor),
    acceptImages: executor.acceptImages?.bind(executor),
    acceptVolumes: executor.acceptVolumes?.bind(executor),
  });
}

/** The numbers of reachable and unreachable managers; undefined if the store cannot be read. */
export function managerCounts({ control }: Manager): { reachable: number; unreachable: number } | undefined {
  try {
    const managers = control.nodes().flatMap((node) => node.managerStatus ?? []);
    const { REACHABLE } = RaftMemberStatus_Reachability;
    const reachable = managers.filter(({ reachability }) => reachability === REACHABLE).length;
    return { reachable, unreachable: managers.length - reachable };
  } catch {
    return undefined;
  }
}
