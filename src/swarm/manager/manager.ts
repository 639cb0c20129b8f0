/** Starts a manager with a real port, etcd process and connections. */
import { unavailable } from "../../base/errors.ts";
import { MANAGER_OU } from "../ca/certificates.ts";
import { readCredentials } from "../ca/files.ts";
import { nodeConnection } from "../ca/transport.ts";
import { stopOrphanedEtcd } from "../store/etcd/orphans.ts";
import { etcdDir, hasEtcdData } from "../store/etcd/supervisor.ts";
import { supportedVersionOf } from "../store/etcd/version.ts";
import { HostManager, type ManagerDependencies } from "./host/host-manager.ts";
import { openPort } from "./host/grpc-services.ts";
import { StoreMember } from "./membership/store/store-member.ts";
import type { Manager, ManagerOptions } from "./types.ts";

export { bootstrapCluster } from "./membership/bootstrap.ts";

/**
 * Starts a manager with the certificates in `stateDir`. Resolves when it is serving, or is only waiting for a quorum.
 */
export async function startManager(options: ManagerOptions): Promise<Manager> {
  const first = readCredentials(options.stateDir);
  if (!first) throw unavailable("this node has no swarm certificates");
  if (first.identity.ou !== MANAGER_OU) throw unavailable("this node is not a swarm manager");
  const manager = new HostManager(options, first, dependenciesOf(options));
  const abort = () => void manager.close();
  options.signal?.addEventListener("abort", abort, { once: true });
  try {
    await manager.start();
    return manager;
  } catch (error) {
    await manager.close();
    throw error;
  } finally {
    options.signal?.removeEventListener("abort", abort);
  }
}

const dependenciesOf = ({ clock, etcdBinary = "etcd", stateDir }: ManagerOptions): ManagerDependencies => ({
  openPort,
  connect: nodeConnection,
  etcd: {
    hadData: hasEtcdData(stateDir),
    checkVersion: () => supportedVersionOf(etcdBinary),
    stopOrphan: () => stopOrphanedEtcd(etcdDir(stateDir), clock),
    createMember: (options) => new StoreMember({ ...options, etcdBinary }),
  },
});
