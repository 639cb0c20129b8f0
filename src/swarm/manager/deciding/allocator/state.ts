/**
 * The allocated addresses, subnets, VNIs and published ports. The state is derived from the store (`AllocatorState.of`)
 * and updated with each change. Claims are idempotent, so it is harmless to see the allocator's own commits again.
 */
import type { HeldNetwork, Holdings, Network, Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { PortConfig_Protocol, PortConfig_PublishMode, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import {
  contains,
  firstIn,
  type Ip,
  lastOf,
  overlaps,
  parseIpv4,
  parseIpv4Subnet,
  plainIp,
  type Subnet,
  sizeOf,
  subnetOf,
} from "../../../../base/net/address.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { toIpv4 } from "../../../../base/net/dual-stack.ts";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange } from "../../../store/store.ts";
import { hasRequestedVni, isAllocated, isNodeLocal, vnisOf } from "./drivers.ts";
import { networkDualStack } from "./ipv6.ts";
import { SubnetPool } from "./pool.ts";

const FIRST_VNI = 4096;
const LAST_VNI = 2 ** 24 - 1;
const FIRST_PORT = 30_000;
const LAST_PORT = 32_767;
/** How long allocation waits for the nodes' holdings after a restore. */
export const RESTORE_WAIT_MS = 30_000;

interface Claim {
  readonly networkId: string;
  readonly address: string;
  readonly owner: string;
  /** Requested with `docker run --ip`. */
  readonly isAsked?: boolean;
}

export const vipOwner = (serviceId: string) => `service ${serviceId}`;
export const taskOwner = (taskId: string) => `task ${taskId}`;
export const nodeOwner = (nodeId: string) => `node ${nodeId}`;

/** Whether a task is terminal in both desired and actual state, and therefore holds no resources. */
export function isDead(task: Task): boolean {
  return task.desiredState > TaskState.RUNNING && (task.status?.state ?? TaskState.NEW) > TaskState.RUNNING;
}

function claimsOf(change: Pick<StoreChange, "kind" | "object">): Claim[] {
  switch (change.kind) {
    case "service": {
      const service = change.object as Service;
      const owner = vipOwner(service.id);
      return (service.endpoint?.virtualIps ?? []).map(({ networkId, addr }) => ({ networkId, address: addr, owner }));
    }
    case "task": {
      const task = change.object as Task;
      return isDead(task) ? [] : taskClaims(task);
    }
    case "node": {
      const node = change.object as Node;
      return attachmentClaims(node.attachments, nodeOwner(node.id));
    }
    default:
      return [];
  }
}

function taskClaims({ id, networks, spec }: Task): Claim[] {
  const claims = attachmentClaims(networks, taskOwner(id));
  const isAsked = spec?.runtime.case === "attachment" && spec.networks.some(({ addresses }) => addresses.length > 0);
  return isAsked ? claims.map((claim) => ({ ...claim, isAsked })) : claims;
}

function attachmentClaims(attachments: Task["networks"], owner: string): Claim[] {
  return attachments.flatMap(({ network, addresses }) =>
    network ? addresses.map((address) => ({ networkId: network.id, address, owner })) : [],
  );
}

const portKey = (protocol: PortConfig_Protocol, port: number) => `${PortConfig_Protocol[protocol]}/${port}`;

function portsOf(service: Service): string[] {
  return (service.endpoint?.ports ?? [])
    .filter(({ publishMode, publishedPort }) => publishMode === PortConfig_PublishMode.INGRESS && publishedPort > 0)
    .map(({ protocol, publishedPort }) => portKey(protocol, publishedPort));
}

export class AllocatorState {
  readonly #pools = new Map<string, SubnetPool[]>();
  /** For each network, the tasks that have an address but no node yet. */
  readonly #unplaced = new Map<string, Set<string>>();
  readonly #vnis = new Map<number, string>();
  readonly #ports = new Map<string, string>();
  /**
   * What nodes still use after a restore, by node ID. It is not in the pools, where the address may have another owner.
   */
  readonly #holdings = new Map<string, Holdings>();
  #nextVni = FIRST_VNI;
  #nextPort = FIRST_PORT;
  #lastSubnet: Subnet | undefined;
  /** The undo log of the current plan. */
  #undoLog: (() => void)[] | undefined;

  /**
   * Builds the state from the store. Recently released addresses stay in cooldown: those of dead tasks, which a new
   * leader also finds in the store, and those known to the `former` state.
   */
  static of(store: Reader, clock: Clock, former?: AllocatorState): AllocatorState {
    const state = new AllocatorState();
    const now = clock.steady();
    const wall = clock.now();
    for (const kind of ["cluster", "network", "service", "task", "node"] as const) {
      for (const object of store.all(kind)) {
        state.apply({ action: "create", kind, object, old: undefined } as StoreChange, now);
      }
    }
    for (const task of store.all("task")) {
      if (!isDead(task)) continue;
      // The timestamp may come from another manager's clock, or from ours before it was stepped.
      const freedAt = now - Math.max(0, wall - Number(task.meta?.updatedAt?.seconds ?? 0n) * 1000);
      for (const { networkId, address, isAsked } of taskClaims(task)) {
        for (const pool of state.#pools.get(networkId) ?? []) pool.startCooldown(address, freedAt, isAsked);
      }
    }
    for (const [networkId, pools] of former ? former.#pools : []) {
      for (const [index, pool] of pools.entries()) state.#pools.get(networkId)?.[index]?.remember(pool);
    }
    return state;
  }

  /** Applies a store change. Returns true if a resource was released. */
  apply(change: StoreChange, now: number): boolean {
    if (change.kind === "network") return this.#applyNetwork(change.object, change.action === "remove");
    if (change.kind === "cluster") this.#nextVni = Math.max(this.#nextVni, change.object.firstVni ?? FIRST_VNI);
    const before = change.old ? claimsOf({ kind: change.kind, object: change.old } as StoreChange) : [];
    const after = change.action === "remove" ? [] : claimsOf(change);
    let freed = false;
    for (const { networkId, address, owner } of before) {
      if (after.some((claim) => claim.networkId === networkId && claim.address === address)) continue;
      for (const pool of this.#pools.get(networkId) ?? []) pool.release(address, owner, now);
      freed = true;
    }
    for (const claim of after) this.#claim(claim);
    if (change.kind === "task" && this.#applyPlace(change.object, change.old, after)) freed = true;
    if (change.kind === "node" && this.#applyHoldings(change.object, change.action === "remove", now)) freed = true;
    if (change.kind === "service") {
      const kept = change.action === "remove" ? [] : portsOf(change.object);
      for (const port of change.old ? portsOf(change.old) : []) {
        if (kept.includes(port) || this.#ports.get(port) !== change.object.id) continue;
        this.#ports.delete(port);
        freed = true;
      }
      for (const port of kept) if (!this.#ports.has(port)) this.#ports.set(port, change.object.id);
    }
    return freed;
  }

  /** Returns true if the node's holdings changed. */
  #applyHoldings({ id, holdings }: Node, removed: boolean, now: number): boolean {
    const before = this.#holdings.get(id);
    const after = removed ? undefined : holdings;
    if (before === after) return false;
    if (after) this.#holdings.set(id, after);
    else this.#holdings.delete(id);
    for (const { id: networkId, addresses } of before?.networks ?? []) {
      for (const pool of this.#pools.get(networkId) ?? []) {
        for (const { address } of addresses) pool.startCooldown(address, now, true);
      }
    }
    return true;
  }

  get #heldNetworks(): HeldNetwork[] {
    return [...this.#holdings.values()].flatMap(({ networks }) => networks);
  }

  #heldAddresses(networkId: string): string[] {
    return this.#heldNetworks.flatMap(({ id, addresses }) =>
      id === networkId ? addresses.map((held) => held.address) : [],
    );
  }

  /** Why no address, subnet or VNI can be allocated yet; undefined unless the store has just been restored. */
  get restoreWait(): string | undefined {
    if (!this.#holdings.values().some(({ awaited }) => awaited)) return undefined;
    return `waiting up to ${RESTORE_WAIT_MS / 1000} s for the nodes to report their addresses after a restore`;
  }

  /** Runs one object's plan and rolls back its allocations if it throws. Otherwise every retry would leak some. */
  attempt<T>(plan: () => T): T {
    const taken: (() => void)[] = [];
    this.#undoLog = taken;
    try {
      return plan();
    } catch (error) {
      for (const undo of taken) undo();
      throw error;
    } finally {
      this.#undoLog = undefined;
    }
  }

  /** Returns true if a task was scheduled or is gone, and so no longer reserves a load balancer address. */
  #applyPlace(task: Task, old: Task | undefined, claims: readonly Claim[]): boolean {
    const waits = claims.length > 0 && (task.status?.state ?? TaskState.NEW) < TaskState.ASSIGNED;
    if (waits) for (const { networkId } of claims) this.awaitPlace(networkId, task.id);
    let settled = false;
    for (const { network } of waits ? [] : [...task.networks, ...(old?.networks ?? [])]) {
      if (network && this.#unplaced.get(network.id)?.delete(task.id)) settled = true;
    }
    return settled;
  }

  /** Records that a task has an address on this network but no node yet. */
  awaitPlace(networkId: string, taskId: string): void {
    const tasks = this.#unplaced.get(networkId) ?? new Set();
    if (!tasks.has(taskId)) this.#undoLog?.push(() => tasks.delete(taskId));
    this.#unplaced.set(networkId, tasks.add(taskId));
  }

  unplaced(networkId: string): number {
    return this.#unplaced.get(networkId)?.size ?? 0;
  }

  /** The number of free addresses in a network. */
  free(networkId: string): number {
    return (this.#pools.get(networkId) ?? []).reduce((sum, pool) => sum + pool.free, 0);
  }

  /** Whether the node has a load balancer address on this network. */
  isBalanced(networkId: string, nodeId: string): boolean {
    return (this.#pools.get(networkId) ?? []).some((pool) => pool.isOwner(nodeOwner(nodeId)));
  }

  #applyNetwork(network: Network, removed: boolean): boolean {
    if (removed) {
      this.#pools.delete(network.id);
      this.#unplaced.delete(network.id);
      for (const [vni, id] of this.#vnis) if (id === network.id) this.#vnis.delete(vni);
      return true;
    }
    if (!isAllocated(network) || isNodeLocal(network.spec) || this.#pools.has(network.id)) return false;
    const pools: SubnetPool[] = [];
    for (const { subnet, gateway, range } of network.ipam?.configs ?? []) {
      const parsed = parseIpv4Subnet(subnet);
      // IPv6 needs no pool: its addresses are derived from the IPv4 ones.
      if (!parsed) continue;
      const reserved = reservedIn(network, parsed);
      pools.push(
        new SubnetPool(parsed, parseIpv4(gateway) ?? firstIn(parsed), parseIpv4Subnet(range) ?? parsed, reserved),
      );
      // As with static addresses, an explicit subnet does not move the cursor: the user may request the next one.
      if (!network.spec?.ipam?.configs.some((asked) => parseIpv4Subnet(asked.subnet))) this.#lastSubnet = parsed;
    }
    this.#pools.set(network.id, pools);
    for (const vni of vnisOf(network)) {
      this.#vnis.set(vni, network.id);
      // VNIs only increase, regardless of store order: a host may still have a network that was removed.
      if (!hasRequestedVni(network.spec)) this.#nextVni = Math.max(this.#nextVni, vni + 1);
    }
    return false;
  }

  /** The id of a network whose subnet overlaps this one, if any. */
  overlapping(subnet: Subnet): string | undefined {
    for (const [id, pools] of this.#pools) if (pools.some((pool) => overlaps(pool.subnet, subnet))) return id;
    return undefined;
  }

  /**
   * Finds a free subnet of this size in the default pools, starting after the last one allocated and wrapping around.
   */
  freeSubnet(pools: Subnet[], size: number, alsoTaken: Subnet[]): Subnet | undefined {
    // Only automatic allocation avoids the subnets that nodes still use. A user may request one to recreate its
    // network.
    const held = this.#heldNetworks.flatMap(({ subnets }) =>
      subnets.flatMap((subnet) => parseIpv4Subnet(subnet) ?? []),
    );
    const taken = [...[...this.#pools.values()].flat().map((pool) => pool.subnet), ...held, ...alsoTaken];
    const from = this.#lastSubnet;
    const order = pools.flatMap((pool) =>
      from && contains(pool, { family: 4, value: from.base }) ? [{ pool, after: from.base }] : [],
    );
    for (const { pool, after } of [...order, ...pools.map((pool) => ({ pool, after: undefined }))]) {
      const found = firstFree(pool, size, after, taken);
      if (found) return found;
    }
    return undefined;
  }

  vniOwner(vni: number): string | undefined {
    return this.#vnis.get(vni) ?? this.#heldNetworks.find(({ vnis }) => vnis.includes(vni))?.id;
  }

  freeVni(alsoTaken: number[]): number | undefined {
    for (let step = 0, vni = this.#nextVni; step < 1 << 20; step++, vni++) {
      if (vni > LAST_VNI) vni = FIRST_VNI;
      if (this.vniOwner(vni) === undefined && !alsoTaken.includes(vni)) return vni;
    }
    return undefined;
  }

  /** Claims an address for its owner. Returns false if it is outside the network or has another owner. */
  #claim({ networkId, address, owner, isAsked }: Claim): boolean {
    return (this.#pools.get(networkId) ?? []).some((pool) => pool.claim(address, owner, isAsked));
  }

  /** Claims a static address as part of a plan. */
  claimStatic(networkId: string, address: string, owner: string, now: number): boolean {
    if (this.#heldAddresses(networkId).includes(address)) return false;
    const pool = this.#pools.get(networkId)?.find((candidate) => candidate.claim(address, owner, true));
    if (pool) this.#undoLog?.push(() => pool.release(address, owner, now));
    return pool !== undefined;
  }

  allocate(networkId: string, owner: string, now: number): string | undefined {
    for (const pool of this.#pools.get(networkId) ?? []) {
      const address = pool.allocate(owner, now, this.#heldAddresses(networkId));
      if (address === undefined) continue;
      this.#undoLog?.push(() => pool.release(address, owner, now));
      return address;
    }
    return undefined;
  }

  /** Converts a plain address in this network to "ip/prefix". */
  inNetwork(networkId: string, ip: string): string | undefined {
    const address = parseIpv4(plainIp(ip));
    const pool = address && this.#pools.get(networkId)?.find(({ subnet }) => contains(subnet, address));
    return pool && `${plainIp(ip)}/${pool.subnet.prefix}`;
  }

  portOwner(protocol: PortConfig_Protocol, port: number): string | undefined {
    return this.#ports.get(portKey(protocol, port));
  }

  claimPort(protocol: PortConfig_Protocol, port: number, serviceId: string): boolean {
    const owner = this.portOwner(protocol, port);
    if (owner === undefined) this.#takePort(portKey(protocol, port), serviceId);
    return owner === undefined || owner === serviceId;
  }

  allocatePort(protocol: PortConfig_Protocol, serviceId: string): number | undefined {
    for (let step = 0; step <= LAST_PORT - FIRST_PORT; step++) {
      const port = this.#nextPort;
      this.#nextPort = port === LAST_PORT ? FIRST_PORT : port + 1;
      if (this.portOwner(protocol, port) === undefined) {
        this.#takePort(portKey(protocol, port), serviceId);
        return port;
      }
    }
    return undefined;
  }

  #takePort(key: string, serviceId: string): void {
    this.#ports.set(key, serviceId);
    this.#undoLog?.push(() => this.#ports.delete(key));
  }

  /** All allocations, in a form that can be compared. */
  dump(): unknown {
    const pools = [...this.#pools].map(([id, list]) => [id, list.map((pool) => [...pool.owners()])]);
    return { pools: pools.sort(), vnis: [...this.#vnis].sort(), ports: [...this.#ports].sort() };
  }
}

/**
 * The user's auxiliary addresses in this subnet, plus the IPv4 counterparts of IPv6 auxiliary and gateway addresses.
 */
function reservedIn(network: Network, subnet: Subnet): Ip[] {
  const dual = networkDualStack(network);
  return (network.ipam?.configs ?? [])
    .flatMap(({ gateway, reserved }) => [...Object.values(reserved), ...(gateway.includes(":") ? [gateway] : [])])
    .map((address) => (address.includes(":") ? dual && toIpv4(dual, address) : address))
    .flatMap((address) => (address === undefined ? [] : (parseIpv4(address) ?? [])))
    .filter((ip) => contains(subnet, ip));
}

/**
 * The first subnet of this size in the pool that overlaps none of `taken`. The search starts behind the subnet at
 * `after`.
 */
function firstFree(pool: Subnet, size: number, after: bigint | undefined, taken: Subnet[]): Subnet | undefined {
  if (size < pool.prefix) return undefined;
  const step = sizeOf({ ...pool, prefix: size });
  const from = after === undefined ? 0n : after + step;
  for (let value = from > pool.base ? from : pool.base; value <= lastOf(pool); value += step) {
    const candidate = subnetOf({ family: pool.family, value }, size);
    const hit = taken.find((subnet) => overlaps(subnet, candidate));
    if (!hit) return candidate;
    // Skip the whole overlapping subnet, so that a large one costs a single step.
    const behind = lastOf(hit) + 1n - step;
    if (behind > value) value = behind;
  }
  return undefined;
}
