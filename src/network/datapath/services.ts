/** Groups a network's participants into services and backends for the load balancers. Pure. */
import { IncrementalIndex } from "../../base/collections/incremental-index.ts";
import { pushAll } from "../../base/collections/list.ts";
import { memoizeList } from "../../base/collections/memo.ts";
import { ownFirst } from "../discovery/participants.ts";
import type { Participant } from "../discovery/records.ts";
import type { Balance, IngressPort } from "../types.ts";

/** A service as the balancer sees it on one network. */
export interface ServiceBackends {
  readonly id: string;
  readonly name: string;
  readonly vip: string;
  /** The IPv6 virtual IP, or "" if the network has no IPv6 or no task is reachable over IPv6. */
  readonly vip6: string;
  readonly ports: readonly Omit<IngressPort, "name" | "acceptProxyPort">[];
  readonly backends: readonly {
    readonly task: string;
    readonly address: string;
    /** The task's IPv6 address, or "" if it has none. */
    readonly address6: string;
    readonly local: boolean;
    readonly draining: boolean;
    readonly owner: string;
    /**
     * Maps a published port to the task's port for connections that already have a PROXY header (`acceptProxyPort`).
     */
    readonly acceptProxyPorts: ReadonlyMap<number, number>;
    readonly masquerade?: boolean;
    readonly localAddresses?: readonly string[];
    readonly balance?: Balance;
  }[];
}

export type TasksByService = IncrementalIndex<Participant>;

export const tasksByService = (): TasksByService =>
  new IncrementalIndex<Participant>(({ service }) => (service ? [service.id] : []));

/**
 * Returns a network's services sorted by ID, with backends sorted by address, so that equal states yield equal tables.
 * A service whose tasks have different ports (during an update) has one entry per set of ports. An entry keeps its
 * object identity while the service's tasks are unchanged. A caller that keeps `byId` regroups only the changed tasks.
 */
export function servicesOf(participants: readonly Participant[], byId = tasksByService()): ServiceBackends[] {
  byId.update(participants);
  const services: ServiceBackends[] = [];
  for (const id of [...byId.keys()].sort()) pushAll(services, entriesOf(byId.get(id) ?? []));
  return services;
}

type Backend = ServiceBackends["backends"][number];

/** Converts a task into a backend and the key of its service entry. */
function taskOf({ name, service, address, address6, local, draining, owner }: Participant) {
  const announced = service?.ingressPorts ?? [];
  const ports = announced.map(({ name: _, acceptProxyPort: __, ...port }) => port);
  const acceptProxyPorts = announced.flatMap(({ publishedPort, acceptProxyPort }) =>
    acceptProxyPort === undefined ? [] : [[publishedPort, acceptProxyPort] as const],
  );
  const backend: Backend = {
    task: name,
    address,
    address6,
    local,
    draining,
    owner,
    acceptProxyPorts: acceptProxyPorts.length > 0 ? new Map(acceptProxyPorts) : noAcceptProxyPorts,
    ...(service?.masquerade && { masquerade: true }),
    ...(service?.localAddresses && { localAddresses: service.localAddresses }),
    ...(service?.balance && { balance: service.balance }),
  };
  return { key: `${service?.vip} ${JSON.stringify(ports)}`, ports, backend };
}

const noAcceptProxyPorts: Backend["acceptProxyPorts"] = new Map();

const entriesOf = memoizeList((tasks: readonly Participant[]): ServiceBackends[] => {
  const found = new Map<
    string,
    Omit<ServiceBackends, "vip6" | "backends"> & { vip6: string; backends: Map<string, Backend> }
  >();
  for (const p of ownFirst(tasks)) {
    if (!p.service) continue;
    const { key, ports, backend } = taskOf(p);
    const { id, name, vip } = p.service;
    const entry = found.get(key) ?? { id, name, vip, vip6: "", ports, backends: new Map() };
    found.set(key, entry);
    if (p.vip6) entry.vip6 = p.vip6;
    if (!entry.backends.has(p.address)) entry.backends.set(p.address, backend);
  }
  return [...found]
    .sort(([a], [b]) => compare(a, b))
    .map(([, entry]) => ({
      ...entry,
      backends: [...entry.backends.values()].sort((a, b) => compare(a.address, b.address)),
    }));
});

const compare = (a: string, b: string) => (a < b ? -1 : a > b ? 1 : 0);
