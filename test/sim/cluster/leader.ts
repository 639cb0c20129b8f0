/** One term of a leader: the real control API, loops and dispatcher. The CA, keys and etcd's membership are left out. */
import type { DescMethod } from "@bufbuild/protobuf";
import { sleep } from "../../../src/base/time/clock.ts";
import { WORKER_OU } from "../../../src/swarm/ca/certificates.ts";
import { createControl } from "../../../src/swarm/manager/serving/control/control.ts";
import { startControlLoops } from "../../../src/swarm/manager/host/control-loops.ts";
import { Dispatcher } from "../../../src/swarm/manager/serving/dispatcher/dispatcher.ts";
import { LogBroker } from "../../../src/swarm/manager/serving/logs/log-broker.ts";
import { migrateBeforeTerm } from "../../../src/swarm/manager/deciding/migrations/migrator.ts";
import { createAuthorizer } from "../../../src/swarm/manager/common/auth.ts";
import { NodeTunnelBroker } from "../../../src/swarm/manager/serving/server/node-tunnels.ts";
import { lostBy } from "../../../src/swarm/manager/common/tasks.ts";
import { VolumeMover } from "../../../src/swarm/manager/deciding/volumes/moves/mover.ts";
import { updateCheck } from "../../../src/swarm/manager/deciding/volumes/moves/preflight.ts";
import type { StoreBackend } from "../../../src/swarm/store/backend.ts";
import { ObjectStore } from "../../../src/swarm/store/store.ts";
import type { ControlApi } from "../../../src/swarm/types.ts";
import { moveNodesOf as throughTunnels } from "../../../src/swarm/volumes/move-nodes.ts";
import type { SimProcess } from "../fakes/process.ts";
import type { SimCluster } from "./cluster.ts";
import type { SimHost } from "./host.ts";
import { moveNodesOf } from "./move-nodes.ts";
import { CLUSTER } from "./storage.ts";

const PROBE_TIMEOUT_MS = 300;

const current = { ObjectStore, Dispatcher, VolumeMover, migrateBeforeTerm, startControlLoops, createControl };

/** The code that each new leader runs. A test of upgrades mocks this. */
export const leaderCode = { next: () => current };

export interface SimLeader {
  readonly host: SimHost;
  readonly process: SimProcess;
  readonly isCurrentVersion: boolean;
  readonly store: ObjectStore;
  readonly control: ControlApi;
  readonly dispatcher: Dispatcher;
  handlerOf(method: DescMethod): never;
}

export async function startLeader(cluster: SimCluster, host: SimHost): Promise<SimLeader> {
  const { ObjectStore, Dispatcher, VolumeMover, migrateBeforeTerm, startControlLoops, createControl } =
    leaderCode.next();
  const clock = host.spawn();
  const log = cluster.loggerOf("leader");
  const { backend } = cluster;
  const pause = () => sleep(clock, (cluster.random() * cluster.commitMs) / 2);
  // A leader that dies during a commit may or may not have written it.
  const slowBackend: StoreBackend = {
    load: () => backend.load(),
    watch: (revision, onEntries) => backend.watch(revision, onEntries),
    commit: (writes) =>
      pause()
        .then(() => backend.commit(writes))
        .finally(pause),
  };
  const store = await ObjectStore.open(slowBackend, clock, log);
  clock.killed.on(() => store.close());
  await migrateBeforeTerm(store, clock.now());
  const authority = createAuthorizer(
    ({ peer }) => ({ cn: cluster.hostAt(peer).nodeIds[Number(peer.split(":")[1])] ?? "", ou: WORKER_OU, o: CLUSTER }),
    CLUSTER,
    { blacklisted: () => false, demoted: () => false },
  );
  const dispatcher = new Dispatcher({
    store,
    clusterId: CLUSTER,
    authority,
    clock,
    log,
    managerId: host.name,
    managerHost: host.address,
    isSilent: (address) => cluster.hostAt(address).isSuspected,
    async probe(address) {
      const { isOnline, daemon } = cluster.hostAt(address);
      await sleep(clock, isOnline ? 1 : PROBE_TIMEOUT_MS);
      return isOnline ? (daemon ? "accepted" : "refused") : "nothing";
    },
  });
  const logs = new LogBroker(store, authority, clock);
  const tunnels = new NodeTunnelBroker(authority, clock);
  store.onCommit((changes) => {
    for (const lost of changes.map(lostBy)) if (lost !== undefined) tunnels.disconnect(lost);
  });
  const nodes = throughTunnels({ connect: (id) => tunnels.call(id), node: (id) => store.view.get("node", id) });
  const fetchImage: typeof nodes.fetchImage = (nodeId, task, signal) => {
    cluster.record(`${nodeId} is asked for the image of ${task.serviceAnnotations?.name}`);
    cluster.imageRequests.emit({ nodeId, task });
    return nodes.fetchImage(nodeId, task, signal);
  };
  const { allocator } = startControlLoops(
    store,
    CLUSTER,
    clock,
    log,
    fetchImage,
    updateCheck(nodes),
    nodes.caller,
    (...query) => dispatcher.reportTimes.hasReported(...query),
  );
  new VolumeMover(store, moveNodesOf(cluster, clock), clock, log);
  const control = createControl({
    store,
    clusterId: CLUSTER,
    clock,
    logs,
    allocated: () => allocator.state,
    awaitTaskReports: () => dispatcher.awaitTaskReports(),
    connect: (id) => tunnels.call(id),
    authorities: { reachable: async () => false, crossSign: () => Promise.reject(new Error("no external CA")) },
    underFreshKey: (work) => work(),
  });
  const handlers = { ...dispatcher.handlers(), ...logs.broker(), ...tunnels.handlers() };
  return {
    host,
    process: clock,
    isCurrentVersion: ObjectStore === current.ObjectStore,
    store,
    control,
    dispatcher,
    handlerOf: ({ localName }) => handlers[localName as never],
  };
}
