/** Computes the allocations for one object. The only side effect is reserving them in the `AllocatorState`. */
import { create, equals } from "@bufbuild/protobuf";
import {
  type Endpoint,
  EndpointSchema,
  type Network,
  type NetworkAttachment,
  NetworkAttachmentSchema,
  type Node,
  type Service,
  type Task,
} from "#proto/docker/swarmkit/objects_pb.js";
import { EndpointSpec_ResolutionMode } from "#proto/docker/swarmkit/specs_pb.js";
import {
  DriverSchema,
  type IPAMConfig,
  IPAMConfig_AddressFamily,
  IPAMConfigSchema,
  IPAMOptionsSchema,
  type NetworkAttachmentConfig,
  type PortConfig,
  PortConfig_PublishMode,
  TaskState,
} from "#proto/docker/swarmkit/types_pb.js";
import {
  firstIn,
  formatIp,
  formatSubnet,
  overlaps,
  parseIpv4,
  parseIpv4Subnet,
  plainIp,
  type Subnet,
} from "../../../../base/net/address.ts";
import { toIpv4 } from "../../../../base/net/dual-stack.ts";
import { pushAll } from "../../../../base/collections/list.ts";
import type { Reader } from "../../../store/memory.ts";
import { isLost, isDesiredRunning } from "../../common/tasks.ts";
import { driverName, isAllocated, isNodeLocal, VNI_OPTION } from "./drivers.ts";
import { networkDualStack, ipv6Twin, isIpv6Config, planIpv6 } from "./ipv6.ts";
import { type AllocatorState, nodeOwner, taskOwner, vipOwner } from "./state.ts";
import { asRun } from "../jobs/record.ts";
import { isIngress } from "../../../specs/ingress.ts";

/** An allocation that is not possible at the moment. The message is shown to the user. */
export class CannotAllocate extends Error {
  override readonly name = "CannotAllocate";
}

export interface DefaultPools {
  readonly subnets: Subnet[];
  /** The nodes' own addresses. A subnet that contained one would hide that node's LAN from the tasks. */
  readonly hosts: readonly Subnet[];
  readonly size: number;
  /** The seed from which this swarm's IPv6 subnets are derived. */
  readonly seed: string;
}

function checkRestoreWait({ restoreWait }: AllocatorState): void {
  if (restoreWait !== undefined) throw new CannotAllocate(restoreWait);
}

/** Plans the driver state and IPAM configuration of a new network. */
export function planNetwork(network: Network, state: AllocatorState, pools: DefaultPools): Network {
  const driver = driverName(network.spec);
  const spec = network.spec;
  if (isNodeLocal(spec)) {
    return {
      ...network,
      driverState: create(DriverSchema, { name: driver }),
      ipam: create(IPAMOptionsSchema, { driver: {} }),
    };
  }
  checkRestoreWait(state);
  const all = spec?.ipam?.configs ?? [];
  const ipv4 = all.filter((config) => !isIpv6Config(config));
  const requested: IPAMConfig[] = ipv4.length > 0 ? ipv4 : [create(IPAMConfigSchema)];
  const taken: Subnet[] = [];
  const configs = requested.map((config) => {
    const subnet = config.subnet
      ? parseIpv4Subnet(config.subnet)
      : state.freeSubnet(pools.subnets, pools.size, [...taken, ...pools.hosts]);
    if (!subnet)
      throw new CannotAllocate(
        config.subnet ? `invalid subnet ${config.subnet}` : "no free subnet is left in the default address pools",
      );
    const owner = state.overlapping(subnet);
    if ((owner !== undefined && owner !== network.id) || taken.some((other) => overlaps(other, subnet))) {
      throw new CannotAllocate("Pool overlaps with other one on this address space");
    }
    taken.push(subnet);
    return create(IPAMConfigSchema, {
      family: config.subnet ? config.family : IPAMConfig_AddressFamily.IPV4,
      subnet: formatSubnet(subnet),
      range: config.range,
      gateway: config.gateway || formatIp(firstIn(subnet)),
      reserved: config.reserved,
    });
  });
  const options = { ...spec?.driverConfig?.options };
  // One VNI per IPv4 subnet, as in Docker's driver. IPv6 traffic shares them.
  const vnis = planVnis(network, state, options[VNI_OPTION], configs.length);
  options[VNI_OPTION] = vnis.join(",");
  const [first] = configs;
  if (spec?.ipv6Enabled && first) configs.push(planIpv6(all.find(isIpv6Config), first, pools.seed, vnis[0] ?? 0));
  return {
    ...network,
    driverState: create(DriverSchema, { name: driver, options }),
    ipam: create(IPAMOptionsSchema, {
      driver: { name: spec?.ipam?.driver?.name || "default", options: spec?.ipam?.driver?.options ?? {} },
      configs,
    }),
  };
}

function planVnis(network: Network, state: AllocatorState, requested: string | undefined, count: number): number[] {
  const vnis: number[] = [];
  if (requested) {
    pushAll(vnis, requested.split(",").map(Number));
    for (const vni of vnis) {
      if (!Number.isInteger(vni) || vni < 1 || vni >= 2 ** 24)
        throw new CannotAllocate(`invalid VXLAN id ${requested}`);
      const owner = state.vniOwner(vni);
      if (owner !== undefined && owner !== network.id)
        throw new CannotAllocate(`VXLAN id ${vni} is in use by network ${owner}`);
    }
  }
  while (vnis.length < count) {
    const vni = state.freeVni(vnis);
    if (vni === undefined) throw new CannotAllocate("no free VXLAN id is left");
    vnis.push(vni);
  }
  return vnis;
}

export const isIngressPort = ({ publishMode }: PortConfig) => publishMode === PortConfig_PublishMode.INGRESS;

export const hasIngressPort = ({ spec }: Service): boolean => spec?.endpoint?.ports.some(isIngressPort) ?? false;

export const attachmentConfigs = ({ spec }: Service): readonly NetworkAttachmentConfig[] =>
  spec?.task?.networks.length ? spec.task.networks : (spec?.networks ?? []);

/** The networks of a service's tasks, in order. Ingress comes first if the service publishes an ingress port. */
function networksOf(
  service: Service,
  store: Reader,
  state: AllocatorState,
): { network: Network; config?: NetworkAttachmentConfig }[] {
  const result: { network: Network; config?: NetworkAttachmentConfig }[] = [];
  if (hasIngressPort(service)) {
    const network = store.all("network").find(isIngress);
    if (!network) throw new CannotAllocate("ingress network not present");
    result.push({ network });
  }
  for (const config of attachmentConfigs(service)) {
    const network = store.get("network", config.target);
    if (!network) throw new CannotAllocate(`network ${config.target} not found`);
    result.push({ network, config });
  }
  for (const { network } of result) {
    if (isAllocated(network)) continue;
    checkRestoreWait(state);
    throw new CannotAllocate(`network ${network.spec?.annotations?.name} is not allocated yet`);
  }
  return result;
}

/** Plans a service's endpoint, retaining existing allocations. Returns undefined if nothing changes. */
export function planServiceAllocation(
  service: Service,
  store: Reader,
  state: AllocatorState,
  now: number,
): Service | undefined {
  return state.attempt(() => withEndpoint(service, store, state, now));
}

function withEndpoint(service: Service, store: Reader, state: AllocatorState, now: number): Service | undefined {
  const spec = service.spec?.endpoint;
  const old = service.endpoint;
  const ports = planPorts(service, state);
  const owner = vipOwner(service.id);
  const withVips = (spec?.mode ?? EndpointSpec_ResolutionMode.VIP) === EndpointSpec_ResolutionMode.VIP;
  const virtualIps = (withVips ? networksOf(service, store, state) : [])
    .filter(({ network }) => !isNodeLocal(network.spec))
    .map(({ network }) => {
      const kept = old?.virtualIps.find(({ networkId }) => networkId === network.id);
      if (kept) return { networkId: network.id, addr: kept.addr };
      const addr = reclaimVip(service, network, store, state, now) ?? allocate(state, network, owner, now);
      return { networkId: network.id, addr };
    });
  const endpoint = create(EndpointSchema, { ...(spec ? { spec } : {}), ports, virtualIps });
  return old && equals(EndpointSchema, old, endpoint) ? undefined : { ...service, endpoint };
}

/**
 * Claims the virtual IP that the service's tasks still have on a network that it returns to, as in a rollback, if that
 * address is free. Any other address would make those tasks outdated.
 */
function reclaimVip(
  service: Service,
  network: Network,
  store: Reader,
  state: AllocatorState,
  now: number,
): string | undefined {
  checkRestoreWait(state);
  for (const task of store.tasksOfService(service.id).filter(isDesiredRunning)) {
    const vip = task.endpoint?.virtualIps.find(({ networkId }) => networkId === network.id);
    if (vip && state.claimStatic(network.id, vip.addr, vipOwner(service.id), now)) return vip.addr;
  }
  return undefined;
}

/** `spare` is the number of addresses that must remain free. */
function allocate(state: AllocatorState, network: Network, owner: string, now: number, spare = 0): string {
  checkRestoreWait(state);
  const address = spare < state.free(network.id) ? state.allocate(network.id, owner, now) : undefined;
  if (address === undefined) {
    throw new CannotAllocate(`no available IP address in network ${network.spec?.annotations?.name}`);
  }
  return address;
}

function planPorts(service: Service, state: AllocatorState): PortConfig[] {
  const desired = service.spec?.endpoint?.ports ?? [];
  // Claim explicit ports first, so that no dynamic port can get or retain one of their numbers.
  const named = desired.filter((port) => isIngressPort(port) && port.publishedPort > 0);
  for (const port of named) state.claimPort(port.protocol, port.publishedPort, service.id);
  const unused = (service.endpoint?.ports ?? []).filter(
    (old) => !named.some((port) => port.protocol === old.protocol && port.publishedPort === old.publishedPort),
  );
  return desired.map((port) => {
    if (!isIngressPort(port)) return port;
    let publishedPort = port.publishedPort;
    if (publishedPort === 0) {
      const at = unused.findIndex(
        (other) =>
          isIngressPort(other) &&
          other.publishedPort > 0 &&
          other.protocol === port.protocol &&
          other.targetPort === port.targetPort &&
          other.name === port.name,
      );
      publishedPort = (at >= 0 ? unused.splice(at, 1)[0]?.publishedPort : undefined) ?? 0;
      publishedPort ||= state.allocatePort(port.protocol, service.id) ?? 0;
      if (publishedPort === 0) throw new CannotAllocate("no dynamic port is left");
    }
    if (!state.claimPort(port.protocol, publishedPort, service.id)) {
      const other = state.portOwner(port.protocol, publishedPort);
      throw new CannotAllocate(`port ${publishedPort} is already in use by service ${other}`);
    }
    return { ...port, publishedPort };
  });
}

/** Allocates a new task's addresses and moves it to PENDING for the scheduler. */
export function planTask(task: Task, store: Reader, state: AllocatorState, now: number): Task {
  const service = task.serviceId ? store.get("service", task.serviceId) : undefined;
  if (task.serviceId && !service) throw new CannotAllocate(`service ${task.serviceId} not found`);
  if (service && !service.endpoint) throw new CannotAllocate("the service is not allocated yet");
  const desired: { network: Network; config?: NetworkAttachmentConfig }[] = service
    ? networksOf(asRun(service), store, state)
    : (task.spec?.networks ?? []).map((config) => {
        const network = store.get("network", config.target);
        if (!network || !isAllocated(network)) throw new CannotAllocate(`network ${config.target} is not allocated`);
        return { network, config };
      });
  const networks = state.attempt(() =>
    desired.map(({ network, config }) =>
      attach(task, network, config, state, now, () => spareFor(network, store, state)),
    ),
  );
  const status = task.status && {
    ...task.status,
    state: TaskState.PENDING,
    message: "pending task scheduling",
    err: "",
  };
  const endpoint = task.keptVersion ? withTargetPortsOf(task, service?.endpoint) : service?.endpoint;
  return { ...task, status, networks, endpoint };
}

/** Leads each published port to the port on which the version of `task` listens. */
export function withTargetPortsOf(task: Task, endpoint: Endpoint | undefined): Endpoint | undefined {
  if (!endpoint?.spec) return endpoint;
  const retarget = (port: PortConfig): PortConfig => {
    const own = task.endpoint?.spec?.ports.find(
      ({ protocol, publishedPort }) => protocol === port.protocol && publishedPort === port.publishedPort,
    );
    return own?.publishedPort ? { ...port, targetPort: own.targetPort } : port;
  };
  const spec = { ...endpoint.spec, ports: endpoint.spec.ports.map(retarget) };
  return { ...endpoint, spec, ports: endpoint.ports.map(retarget) };
}

/**
 * The number of addresses to reserve for the nodes' load balancers, which tasks need in order to run. Every unscheduled
 * task, including the current one, may land on a node that has no load balancer on this network yet.
 */
function spareFor(network: Network, store: Reader, state: AllocatorState): number {
  const tasks = state.unplaced(network.id) + 1;
  if (state.free(network.id) > 2 * tasks) return 0;
  const without = store.all("node").filter((node) => !isLost(node) && !state.isBalanced(network.id, node.id)).length;
  return Math.min(tasks, without);
}

function attach(
  task: Task,
  network: Network,
  config: NetworkAttachmentConfig | undefined,
  state: AllocatorState,
  now: number,
  spare: () => number,
): NetworkAttachment {
  const owner = taskOwner(task.id);
  const common = { aliases: config?.aliases ?? [], driverAttachmentOpts: config?.driverAttachmentOpts ?? {} };
  if (isNodeLocal(network.spec)) return create(NetworkAttachmentSchema, { network, ...common });
  const requested =
    task.spec?.runtime.case === "attachment" ? requestedAddress(network, config?.addresses ?? []) : undefined;
  if (requested !== undefined) {
    checkRestoreWait(state);
    const address = state.inNetwork(network.id, requested);
    if (address === undefined || !state.claimStatic(network.id, address, owner, now)) {
      throw new CannotAllocate(
        address === undefined
          ? `address ${requested} is not in network ${network.spec?.annotations?.name}`
          : `Address already in use: ${requested}`,
      );
    }
    return create(NetworkAttachmentSchema, { network, addresses: [address, ...ipv6Twin(network, address)], ...common });
  }
  const address = allocate(state, network, owner, now, spare());
  state.awaitPlace(network.id, task.id);
  return create(NetworkAttachmentSchema, { network, addresses: [address, ...ipv6Twin(network, address)], ...common });
}

/** The requested IPv4 address, which may have been specified through its IPv6 counterpart. */
function requestedAddress(network: Network, addresses: readonly string[]): string | undefined {
  const ipv4 = addresses.find((address) => parseIpv4(plainIp(address)) !== undefined);
  const ipv6 = addresses.find((address) => address.includes(":"));
  if (ipv6 === undefined) return ipv4;
  const dual = networkDualStack(network);
  const twin = dual && toIpv4(dual, ipv6);
  const name = network.spec?.annotations?.name;
  if (twin === undefined) throw new CannotAllocate(`address ${ipv6} is not in network ${name}`);
  if (ipv4 !== undefined && ipv4.split("/")[0] !== twin) {
    throw new CannotAllocate(
      `on network ${name} ${ipv6} corresponds to ${twin}, not to ${ipv4}: both addresses of an endpoint have the same host part`,
    );
  }
  return twin;
}

/** Plans a node's load balancer addresses: one on ingress and one on each overlay network that its tasks use. */
export function planNode(node: Node, store: Reader, state: AllocatorState, now: number): Node | undefined {
  const desired = new Map<string, Network>();
  for (const network of store.all("network"))
    if (isIngress(network) && isAllocated(network)) desired.set(network.id, network);
  for (const task of store.tasksOfNode(node.id)) {
    const taskState = task.status?.state ?? TaskState.NEW;
    if (taskState < TaskState.ASSIGNED || taskState > TaskState.RUNNING) continue;
    for (const { network } of task.networks) {
      if (!network || isNodeLocal(network.spec) || !store.get("network", network.id)) continue;
      desired.set(network.id, network);
    }
  }
  const kept = node.attachments.filter(({ network }) => network && desired.delete(network.id));
  if (desired.size === 0 && kept.length === node.attachments.length) return undefined;
  const added = state.attempt(() =>
    [...desired.values()].map((network) =>
      create(NetworkAttachmentSchema, { network, addresses: [allocate(state, network, nodeOwner(node.id), now)] }),
    ),
  );
  return { ...node, attachments: [...kept, ...added] };
}
