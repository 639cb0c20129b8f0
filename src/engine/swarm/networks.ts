/**
 * Swarm networks on this host. The managers decide everything; here the decisions are made real when a task needs
 * them, and unmade when this node's load balancer address on a network is taken back.
 */
import type { Network, Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { deferred, KeyedMutex } from "../../base/async.ts";
import { type Clock, sleep, sleepWhile } from "../../base/time/clock.ts";
import { notFound, SkeinError, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { memoize } from "../../base/collections/memo.ts";
import type { NetworkController, NetworkSpec } from "../../network/types.ts";
import type { ControlApi, SwarmNode } from "../../swarm/types.ts";
import type { NetworkCreate } from "../request-schemas.ts";
import type { SwarmNetworkSource, SwarmNetworkView, TaskAttachment } from "../types.ts";
import { taskAttachments } from "./attachments.ts";
import { controlIfAny } from "./control.ts";
import { fromNetworkCreate, isIngress, isPredefined, toNetworkSpec } from "./network-spec.ts";

/** How long a task waits for this node's address on its networks before it is refused. */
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

const overlaysOf = (task: Task): string[] =>
  task.networks.flatMap(({ network }) =>
    network && !isPredefined(network) && toNetworkSpec(network).driver === "overlay" ? [network.id] : [],
  );

export class SwarmNetworks implements SwarmNetworkSource {
  readonly #options: SwarmNetworksOptions;
  #loadBalancers: ReadonlyMap<string, string> = new Map();
  #changed = deferred<void>();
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

  async create(request: NetworkCreate): Promise<string> {
    const node = this.#options.node();
    if (!node || node.local().state === "inactive") {
      throw unavailable(
        'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
      );
    }
    const control = node.control();
    const network = await control.createNetwork(fromNetworkCreate(request));
    await this.#allocated(control, network.id);
    return network.id;
  }

  /** Scripts ask for a new network's subnet at once: it is there when `create` answers, unless the allocator is busy. */
  async #allocated(control: ControlApi, id: string): Promise<void> {
    const lacksSubnet = () => !control.network(id)?.driverState;
    await sleepWhile(this.#options.clock, ALLOCATION_WAIT_MS, lacksSubnet, (changed) => control.onChange(changed));
  }

  /** On a manager from the swarm, on a worker from this host only. */
  async remove(id: string): Promise<void> {
    const control = controlIfAny(this.#options.node());
    if (control) {
      await control.removeNetwork(id);
      // Other drivers' networks are this node's own matter, and nobody tells it when to remove them.
      const here = this.#options.network.get(id);
      if (here && here.driver !== "overlay" && this.#options.network.endpoints(id).length === 0) {
        await this.#options.network.remove(id);
      }
      return;
    }
    if (!this.#options.network.get(id)) throw notFound(`network ${id} not found`);
    await this.#options.network.remove(id);
  }

  /** This node's addresses changed: waiters look again, ingress is made or renewed, what lost its address goes. */
  async configure(node: Node): Promise<void> {
    const { network } = this.#options;
    const next = loadBalancersOf(node);
    // Known before it is done: a task whose network cannot be made then tells why, instead of waiting for an address.
    this.#loadBalancers = next;
    this.#changed.resolve();
    this.#changed = deferred();
    await network.setLoadBalancers(next);
    for (const attachment of node.attachments.length ? node.attachments : node.attachment ? [node.attachment] : []) {
      if (attachment.network && isIngress(attachment.network)) await this.#realize(toNetworkSpec(attachment.network));
    }
  }

  /** No swarm, no networks of one. */
  clear(): void {
    this.#loadBalancers = new Map();
  }

  async attachments(task: Task, signal?: AbortSignal): Promise<TaskAttachment[]> {
    await this.#waitForAddresses(task, signal);
    const attachments = taskAttachments(task, this.#loadBalancers);
    for (const { network } of attachments) {
      signal?.throwIfAborted();
      await this.#realize(network);
    }
    return attachments;
  }

  /**
   * Before a task's start. Between a node's last task on a network and its next one the managers take the network away and give it
   * back, and the next one may have been prepared on what was about to go. Its networks stay until the result is disposed of.
   */
  async renew(task: Task, signal: AbortSignal): Promise<Disposable> {
    const { network } = this.#options;
    const wanted = overlaysOf(task);
    using held = new DisposableStack();
    for (const id of wanted) held.use(await network.hold(id));
    if (wanted.some((id) => !network.get(id))) await this.attachments(task, signal);
    return held.move();
  }

  /** Creates the network on this host unless it is there. */
  async #realize(spec: NetworkSpec): Promise<void> {
    const { network } = this.#options;
    await this.#creating.run(spec.id, async () => {
      using _ = await network.hold(spec.id);
      // One of another driver is told that it is wanted, or it might go for want of users.
      if (network.get(spec.id) && spec.driver === "overlay") return;
      const lbAddress = this.#loadBalancers.get(spec.id);
      try {
        await network.create(spec, lbAddress === undefined ? {} : { lbAddress });
      } catch (error) {
        // Somebody else was faster (a standalone container on the same network).
        if (error instanceof SkeinError && error.code === "conflict" && network.get(spec.id)) return;
        throw error;
      }
    });
  }

  async #waitForAddresses(task: Task, signal: AbortSignal | undefined): Promise<void> {
    const wanted = overlaysOf(task);
    const missing = () => wanted.some((id) => !this.#loadBalancers.has(id));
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

/** A network whose driver this host does not know is not shown, rather than hiding all others behind an error. */
const viewOf = memoize((network: Network): SwarmNetworkView[] => {
  try {
    const version = network.meta?.version;
    return [{ spec: toNetworkSpec(network), ...(version && { version: version.index }) }];
  } catch {
    return [];
  }
});
