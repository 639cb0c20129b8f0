/**
 * Manages swarm networks on this host. The managers allocate everything. A network is created here when a task needs
 * it, and removed when the managers release this node's load balancer address on it.
 */
import type { Network, Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { KeyedMutex } from "../../base/async.ts";
import { type Clock, sleep, sleepWhile } from "../../base/time/clock.ts";
import { notFound, SkeinError, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { memoize } from "../../base/collections/memo.ts";
import type { NetworkController, NetworkSpec } from "../../network/types.ts";
import type { ControlApi, SwarmNode } from "../../swarm/types.ts";
import type { NetworkCreate } from "../request-schemas.ts";
import type { SwarmNetworkSource, SwarmNetworkView, TaskAttachment } from "../types.ts";
import { taskAttachments } from "./attachments.ts";
import { controlIfAny } from "../../swarm/optional-control.ts";
import { fromNetworkCreate, isPredefined, toNetworkSpec } from "./network-spec.ts";
import { subnetWarning } from "./subnet-warning.ts";
import { isIngress } from "../../swarm/specs/ingress.ts";

/** How long a task waits for this node's load balancer addresses before it fails. */
const ATTACHMENT_WAIT_MS = 30_000;

const ALLOCATION_WAIT_MS = 1_000;

export interface SwarmNetworksOptions {
  readonly network: NetworkController;
  readonly node: () => SwarmNode | undefined;
  readonly clock: Clock;
  readonly log: Logger;
}

/** The load balancer addresses that a node object carries, by network id. */
export function loadBalancersOf(node: Node): Map<string, string> {
  const out = new Map<string, string>();
  // Before 18.09 a node had one attachment, for ingress.
  const attachments = node.attachments.length ? node.attachments : node.attachment ? [node.attachment] : [];
  for (const { network, addresses } of attachments) {
    const [address] = addresses;
    if (network && address) out.set(network.id, address);
  }
  return out;
}

const networksOf = (task: Task): Network[] =>
  task.networks.flatMap(({ network }) => (network && !isPredefined(network) ? [network] : []));

const overlaysOf = (task: Task): string[] =>
  networksOf(task).flatMap((network) => (toNetworkSpec(network).driver === "overlay" ? [network.id] : []));

export class SwarmNetworks implements SwarmNetworkSource {
  readonly #options: SwarmNetworksOptions;
  #loadBalancers: ReadonlyMap<string, string> = new Map();
  #changed = Promise.withResolvers<void>();
  readonly #creating = new KeyedMutex();

  constructor(options: SwarmNetworksOptions) {
    this.#options = options;
  }

  list(name?: string): SwarmNetworkView[] {
    const control = controlIfAny(this.#options.node());
    if (!control) {
      return this.#options.network
        .list()
        .filter((spec) => spec.scope === "swarm")
        .map((spec) => ({ spec }));
    }
    const networks = name === undefined ? control.networks() : [control.named("network", name) ?? []].flat();
    return networks.filter((network) => !isPredefined(network)).flatMap(viewOf);
  }

  predefined(ref: string): SwarmNetworkView | undefined {
    return (controlIfAny(this.#options.node())?.networks() ?? [])
      .filter((network) => isPredefined(network))
      .flatMap(viewOf)
      .find(({ spec }) => spec.id === ref || spec.name === ref);
  }

  async create(request: NetworkCreate): Promise<{ Id: string; Warning: string }> {
    const node = this.#options.node();
    if (!node || node.local().state === "inactive") {
      throw unavailable(
        'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
      );
    }
    const control = node.control();
    const network = await control.createNetwork(fromNetworkCreate(request));
    await this.#allocated(control, network.id);
    const subnets = network.spec?.ipam?.configs.map(({ subnet }) => subnet) ?? [];
    return { Id: network.id, Warning: subnetWarning(subnets, control.nodes()) };
  }

  /**
   * Waits briefly for the subnet, because scripts inspect a new network immediately. Gives up if the allocator is busy.
   */
  async #allocated(control: ControlApi, id: string): Promise<void> {
    const lacksSubnet = () => !control.network(id)?.driverState;
    await sleepWhile(this.#options.clock, ALLOCATION_WAIT_MS, lacksSubnet, (changed) => control.onChange(changed));
  }

  /** On a manager, removes the network from the swarm. On a worker, removes it only from this host. */
  async remove(id: string): Promise<void> {
    const control = controlIfAny(this.#options.node());
    if (control) {
      await control.removeNetwork(id);
      // Networks of other drivers are node-local, and the managers never instruct a node to remove them.
      const here = this.#options.network.get(id);
      if (here && here.driver !== "overlay" && this.#options.network.endpoints(id).length === 0) {
        await this.#options.network.remove(id);
      }
      return;
    }
    if (!this.#options.network.get(id)) throw notFound(`network ${id} not found`);
    await this.#options.network.remove(id);
  }

  /**
   * Applies this node's load balancer addresses: wakes waiting tasks, creates or updates the ingress network, and
   * removes the networks on which the node no longer has an address.
   */
  async configure(node: Node): Promise<void> {
    const { network } = this.#options;
    const next = loadBalancersOf(node);
    // Publish the addresses first, so that a task whose network cannot be created reports that error instead of timing
    // out.
    this.#loadBalancers = next;
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
    await network.setLoadBalancers(next);
    for (const attachment of node.attachments.length ? node.attachments : node.attachment ? [node.attachment] : []) {
      if (attachment.network && isIngress(attachment.network))
        await this.#ensureNetwork(toNetworkSpec(attachment.network));
    }
  }

  /** Forgets all addresses after this node has left the swarm. */
  clear(): void {
    this.#loadBalancers = new Map();
  }

  async attachments(task: Task, signal?: AbortSignal): Promise<TaskAttachment[]> {
    await this.#waitForAddresses(task, signal);
    const attachments = taskAttachments(task, this.#loadBalancers);
    for (const { network } of attachments) {
      signal?.throwIfAborted();
      await this.#ensureNetwork(network);
    }
    return attachments;
  }

  /**
   * Recreates a task's networks if necessary before it starts, and pins them until the result is disposed. Between two
   * tasks on a node, the managers release and reassign the network, so the task may have been prepared on one that was
   * about to be removed. A network of another driver may be removed whenever it has no endpoint.
   */
  async renew(task: Task, signal: AbortSignal): Promise<Disposable> {
    const { network } = this.#options;
    const ids = networksOf(task).map(({ id }) => id);
    using held = new DisposableStack();
    for (const id of ids) held.use(await network.hold(id));
    if (ids.some((id) => !network.get(id))) await this.attachments(task, signal);
    return held.move();
  }

  /** Creates the network on this host unless it exists. */
  async #ensureNetwork(spec: NetworkSpec): Promise<void> {
    const { network } = this.#options;
    await this.#creating.run(spec.id, async () => {
      using _ = await network.hold(spec.id);
      // For other drivers, `create` also marks the network as in use, which prevents its removal.
      if (network.get(spec.id) && spec.driver === "overlay") return;
      const lbAddress = this.#loadBalancers.get(spec.id);
      try {
        await network.create(spec, lbAddress === undefined ? {} : { lbAddress });
      } catch (error) {
        // A standalone container has created the same network concurrently.
        if (error instanceof SkeinError && error.code === "conflict" && network.get(spec.id)) return;
        throw error;
      }
    });
  }

  async #waitForAddresses(task: Task, signal: AbortSignal | undefined): Promise<void> {
    const overlays = overlaysOf(task);
    const missing = () => overlays.some((id) => !this.#loadBalancers.has(id));
    if (!missing()) return;
    const { clock } = this.#options;
    const done = new AbortController();
    const timeout = sleep(
      clock,
      ATTACHMENT_WAIT_MS,
      signal ? AbortSignal.any([signal, done.signal]) : done.signal,
    ).then(() => {
      throw unavailable("node is missing network attachments, ip addresses may be exhausted");
    });
    timeout.catch(() => {});
    try {
      while (missing()) await Promise.race([this.#changed.promise, timeout]);
    } finally {
      done.abort();
    }
  }
}

/** Skips a network with an unknown driver, so that it does not make the whole list fail. */
const viewOf = memoize((network: Network): SwarmNetworkView[] => {
  try {
    const version = network.meta?.version;
    return [{ spec: toNetworkSpec(network), ...(version && { version: version.index }) }];
  } catch {
    return [];
  }
});
