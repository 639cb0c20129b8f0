/** The part of the engine that swarm mode uses, on a simulated machine. It lives as long as one daemon process. */
import { Emitter } from "../../../src/base/async.ts";
import { notFound, SkeinError } from "../../../src/base/errors.ts";
import { nullLogger } from "../../../src/base/log.ts";
import { type StackChange, withStackChanges } from "../../../src/base/net/stack-names.ts";
import { type Clock, sleep } from "../../../src/base/time/clock.ts";
import type { Containers, Engine, EngineEvent, Images } from "../../../src/engine/types.ts";
import { DeletionReports } from "../../../src/engine/volumes/deletion-reports.ts";
import { DirectoryRecords } from "../../../src/engine/volumes/directory-records.ts";
import type { NetworkSpec } from "../../../src/network/types.ts";
import type { ImageStore } from "../../../src/runtime/types.ts";
import type { SwarmNode } from "../../../src/swarm/types.ts";
import { simDatabases } from "./databases.ts";
import { describeSimVolume, simDeletionHost, simDirectoryDisk } from "./directories.ts";
import { hasPlugin, LOCAL_DISK, NESTED_PATH, PLUGIN, type SimContainer, type SimMachine } from "./machine.ts";

const CREATE_MS = 8;
export const SHARED_DEVICE = "/dev/null";

interface SimEngineOptions {
  readonly machine: SimMachine;
  readonly store: ImageStore;
  readonly clock: Clock;
  readonly swarm?: SwarmNode;
  /** The containers of all hosts. */
  readonly running?: () => SimContainer[];
  readonly isSilent?: (address: string) => boolean | undefined;
}

export const stagingPath = (id: string, volume: string): string => `/staging/${id}/${volume}`;

export function createSimEngine({
  machine,
  store,
  clock,
  swarm,
  isSilent = () => false,
  running = () => machine.running,
}: SimEngineOptions): Engine {
  const stream = new Emitter<EngineEvent>();
  const emit = (event: object) => stream.emit({ scope: "local", at: clock.now(), ...event } as EngineEvent);
  machine.events.on(({ action, container: { id, request } }) => {
    if (action === "announce") return;
    clock.after(0, () => emit({ type: "container", action, id, attributes: request.config.Labels }));
  });
  const images: Partial<Images> = {
    has: async (reference) => (await store.find(reference)) !== undefined,
    async *pull(reference, options) {
      yield { status: await store.pull(reference, options) };
    },
  };
  const pinnedDirectories = new DirectoryRecords(simDirectoryDisk(machine), clock, nullLogger);
  const deletionReports = new DeletionReports(simDeletionHost(machine, pinnedDirectories), clock, nullLogger);
  return {
    swarm,
    images,
    containers: { ...containersOf(machine, clock, stream), attached: () => [] },
    volumes: {
      inspect: async (name: string) => (machine.volumes.has(name) ? {} : Promise.reject(notFound(name))),
      async remove(name: string) {
        await deletionReports.record(name, async () => machine.volumes.delete(name));
        await deletionReports.deliver([name]);
      },
    },
    transfers: { stagingPath, isSuperseded: machine.isSuperseded },
    runtime: { images: store },
    network: { ...networkOf(machine), ...trafficOf(machine, running), isSilent },
    events: { stream, tasks: new Emitter(), emit },
    defaults: { allowedDevices: [SHARED_DEVICE], cdiSpecDirs: [], stopTimeout: 10 },
    plugins: { volumeDrivers: () => (hasPlugin(machine.name) ? [PLUGIN] : []), onVolumeDriversChange: () => () => {} },
    pruneExemptions: { set: (next: object) => Object.assign(machine.pruneExemptions, next) },
    pinnedDirectories,
    pinnedDisks: { watch() {} },
    deletionReports,
    retainedLogs: { services: () => [], async removeServices() {} },
    findVolumes: async (names: string[]) => {
      if (machine.volumeSearchMs > 0) await sleep(clock, machine.volumeSearchMs);
      return names.flatMap((name) => describeSimVolume(machine, name) ?? []);
    },
    diskPressure: { problem: undefined, onChange: () => () => {} },
  } as unknown as Engine;
}

function containersOf(machine: SimMachine, clock: Clock, events: Emitter<EngineEvent>): Partial<Containers> {
  const get = (ref: string) => {
    const container = machine.find(ref);
    if (!container) throw notFound(`No such container: ${ref}`);
    return container;
  };
  const exitOf = async (container: SimContainer) => {
    if (container.status === "running") {
      const { promise, resolve } = Promise.withResolvers<void>();
      await promise.finally(events.on(() => container.status === "running" || resolve()));
    }
    return { StatusCode: container.exitCode };
  };
  const timeOf = (ms: number | undefined) => (ms === undefined ? "0001-01-01T00:00:00Z" : new Date(ms).toISOString());
  return {
    check: async (request) => machine.check(request),
    ...simDatabases(machine, clock, get),
    nestedVolumes: async () =>
      machine.running.flatMap(({ taskId, mounts }) => {
        const nested = mounts.find(({ target }) => target === NESTED_PATH);
        return nested ? { taskId, path: NESTED_PATH, parent: mounts[0]?.source ?? "", volume: nested.source } : [];
      }),
    async create(request) {
      await sleep(clock, CREATE_MS);
      return { Id: machine.create(request).id, Warnings: [] };
    },
    async start(ref) {
      await sleep(clock, machine.programOf(get(ref)).startMs);
      machine.start(get(ref));
    },
    async stop(ref, { timeout = 10 } = {}) {
      const container = get(ref);
      if (container.status !== "running") throw new SkeinError("notModified", "container already stopped");
      machine.terminate(container);
      await exitOf(container).finally(clock.after(timeout * 1000, () => machine.exit(container, 137)));
    },
    async remove(ref, { volumes, keptVolumes = [] }) {
      await sleep(clock, CREATE_MS);
      machine.remove(get(ref), volumes, [...keptVolumes, ...machine.pruneExemptions.volumes]);
    },
    state(ref) {
      const { id, request, status, health, exitCode, startedAt, exitedAt } = get(ref);
      return {
        id,
        name: request.name,
        labels: request.config.Labels,
        status,
        health,
        exitCode,
        pid: status === "running" ? 100 : 0,
        oomKilled: false,
        error: "",
        startedAt: timeOf(startedAt),
        finishedAt: timeOf(exitedAt),
      };
    },
    mounts: async (ref) =>
      get(ref).mounts.map(({ kind, source, target, writable }) => ({
        target,
        isLocal: kind === "bind" && writable && source.includes(LOCAL_DISK) && machine.seesDatabases(),
        kind: kind === "socket" ? "special" : kind === "bind" ? kind : "volume",
      })),
    list: async () =>
      [...machine.containers.values()].map(({ id, request }) => ({ Id: id, Labels: request.config.Labels })),
    wait: (ref) => ({ exit: exitOf(get(ref)) }),
    logs: () => ({ tty: false, attributes: {}, entries: (async function* () {})() }),
    setPolicy: async () => {},
    setActivity: async (ref, activity, generation) => machine.setActivity(get(ref), activity, generation),
    isAttached: () => false,
  };
}

/** The kernel is not simulated: networks only exist. */
function networkOf(machine: SimMachine) {
  const networks = new Map<string, NetworkSpec>();
  const nothing = async () => {};
  return {
    get: (id: string) => networks.get(id),
    list: () => [],
    create: async (spec: NetworkSpec) => void networks.set(spec.id, spec),
    hold: async () => new DisposableStack(),
    drivers: () => ["bridge", "host", "overlay"],
    encryption: () => (machine.hasWireguard ? ["wireguard" as const] : []),
    wireguard: () => undefined,
    enforcesPolicy: () => true,
    dataPaths: { blocked: () => [] },
    startCluster: nothing,
    setManagers: nothing,
    setKeys: nothing,
    setWireguardHosts: nothing,
    setRemovedNodes: nothing,
    removedNodes: () => [],
    updateStacks(changes: readonly StackChange[], isComplete: boolean) {
      machine.stacks = withStackChanges(isComplete ? new Map() : machine.stacks, changes);
    },
    setLoadBalancers: nothing,
    acknowledged: async () => [],
    publishedPorts: () => [],
  };
}

/** What draining sees, if gossip takes no time. */
function trafficOf(machine: SimMachine, running: () => SimContainer[]) {
  const get = (id: string) => machine.find(id) as SimContainer;
  /** The others whose name, SERVICE.SLOT.ID, has as many parts in common. */
  const alike = (id: string, parts: number) => {
    const key = ({ request }: SimContainer) => request.name.split(".", parts).join();
    return running().filter((other) => other.id !== id && key(other) === key(get(id)));
  };
  return {
    closedPorts: (id: string, ports: number[]) => (machine.hasListened(get(id), 0) ? [] : ports),
    hasListener: (id: string) => machine.programOf(get(id)).serves !== undefined,
    hasPeers: (id: string) => machine.programOf(get(id)).serves === "clients and peers",
    busyConnections: (id: string) => Number(machine.isBusy(get(id))),
    sharesSlot: (id: string) => alike(id, 2).length > 0,
    hasSubstitute: (id: string) =>
      alike(id, 1).some((one) => one.servingAt !== undefined && one.withdrawnAt === undefined),
  };
}
