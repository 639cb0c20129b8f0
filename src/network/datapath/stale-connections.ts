/**
 * Flushes the conntrack entries of connections to removed tasks. The next packet then reaches another task, which
 * resets the connection instead of leaving it to time out. Sockets of local containers are aborted immediately.
 *
 * A client that reconnects before the task is replaced may try the old address, and then waits for minutes. Such
 * attempts are aborted when the replacement is announced. Otherwise a monitor like Redis Sentinel fails over while
 * other clients already write to the replacement, and those writes are lost.
 *
 * For each container with connections the kernel walks the machine's whole conntrack table, which takes a second for
 * seventy containers. The flush therefore runs in the background, and a network change waits for it only if it reuses
 * one of the addresses.
 */
import { coalesce } from "../../base/async.ts";
import { sleep } from "../../base/time/clock.ts";
import { toIpv6 } from "../../base/net/dual-stack.ts";
import { messageOf } from "../../base/errors.ts";
import { IncrementalIndex } from "../../base/collections/incremental-index.ts";
import { changesBetween } from "../../base/collections/list.ts";
import { createYielder } from "../../base/yield.ts";
import { openConntrack } from "../../kernel/netfilter/conntrack.ts";
import { abortTcp, tcpAttemptsTo, tcpConnectionsTo } from "../../kernel/sockets/sockdiag.ts";
import type { NetNs, TcpConnection } from "../../kernel/types.ts";
import { VIP_TABLE } from "../balancer/vip.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import type { Participant } from "../discovery/records.ts";
import { dualStack } from "../drivers/overlay.ts";
import { defaultRouting, ingressVethOf } from "../plan/ingress-veth.ts";
import { attachedTo, type PlanInputs } from "../plan/inputs.ts";
import type { OpenNamespace } from "../reconcile/namespaces.ts";
import { sandboxKey } from "../state.ts";
import { VacantSlots } from "./vacant-slots.ts";

const IPPROTO_TCP = 6;
/** The grace period for the daemon of a node that left to come back. */
const RETURN_GRACE_MS = 5_000;
/**
 * While tasks keep stopping, as in an update, each sweep is followed by a pause of the same length, up to this limit.
 */
const MAX_COOLDOWN_MS = 1_000;
/**
 * How long to wait before aborting attempts, so that a client that has just resolved the old address has made its own.
 */
const LOOKUP_MS = 200;

interface Gone {
  readonly address: string;
  readonly swept: PromiseWithResolvers<void>;
}

interface PerNetwork {
  /** The participants at the last table update. */
  known: readonly Participant[];
  readonly byAddress: IncrementalIndex<Participant>;
  /** Removed tasks whose connections have not been closed yet. */
  readonly pending: Set<Gone>;
  readonly sweep: (gone: readonly Gone[]) => Promise<void>;
  readonly vacant: VacantSlots;
  readonly abortAttempts: (addresses: readonly string[]) => Promise<void>;
}

function takenAmong({ byAddress }: PerNetwork, everybody: readonly Participant[]): (address: string) => boolean {
  byAddress.update(everybody);
  return (address) => byAddress.get(address) !== undefined;
}

/**
 * Whether a namespace can be skipped. With the VIP table loaded, conntrack sees every attempt to connect. Established
 * connections are counted separately, because they may be older than the table.
 */
const hasNoConnections = ({ connections, loaded }: OpenNamespace): boolean =>
  loaded.has(`ip ${VIP_TABLE}`) && connections.tracked() === 0 && connections.established() === 0;

export class StaleConnectionReaper {
  readonly #core: Core;
  readonly #cluster: Pick<GossipCluster, "allParticipants" | "isFinal">;
  readonly #networks = new Map<string, PerNetwork>();
  readonly #closing = new AbortController();

  constructor(core: Core, cluster: Pick<GossipCluster, "allParticipants" | "isFinal">) {
    this.#core = core;
    this.#cluster = cluster;
  }

  /**
   * Finds a network's removed tasks, and schedules the closing of their connections. Call after the network's tables
   * were loaded. Tasks of a suspected node, or of a host whose daemon is down, do not count as removed. A node that
   * left may only be restarting its daemon, which returns under another name.
   */
  follow(id: string): void {
    const network = this.#networks.get(id) ?? this.#add(id);
    const now = this.#cluster.allParticipants(id);
    const isTaken = takenAmong(network, now);
    const changes = changesBetween(network.known, now);
    const left = changes.gone.filter(({ address }) => !isTaken(address));
    const replaced = network.vacant.update(left, changes.came, this.#core.clock.steady());
    const unused = replaced.filter((address) => !isTaken(address));
    if (unused.length > 0) void network.abortAttempts(unused);
    const gone = [...new Map(left.map(({ address, owner }) => [address, owner]))];
    network.known = now;
    const dead = gone.filter(([, owner]) => this.#cluster.isFinal(owner)).map(([address]) => address);
    const lost = gone.filter(([, owner]) => !this.#cluster.isFinal(owner)).map(([address]) => address);
    this.#end(network, dead);
    if (lost.length === 0) return;
    void this.#after(RETURN_GRACE_MS).then(() => {
      if (this.#closing.signal.aborted) return;
      const isBack = takenAmong(network, this.#cluster.allParticipants(id));
      this.#end(
        network,
        lost.filter((address) => !isBack(address)),
      );
    });
  }

  /**
   * Returns the flush that must finish before the tables use the current addresses. Otherwise it would close the
   * connections of a new task that reuses an address.
   */
  blockingFlush(id: string): Promise<void> | undefined {
    const network = this.#networks.get(id);
    if (!network?.pending.size) return undefined;
    const isTaken = takenAmong(network, this.#cluster.allParticipants(id));
    return [...network.pending].find(({ address }) => isTaken(address))?.swept.promise;
  }

  forget(id: string): void {
    this.#networks.delete(id);
    const { world } = this.#core;
    // The ingress veth was removed with the network, and its connections would now be misrouted.
    if (!ingressVethOf(world)) void this.#flushMarked(world, {});
  }

  close(): void {
    this.#closing.abort();
  }

  #add(id: string): PerNetwork {
    const { clock } = this.#core;
    const pending = new Set<Gone>();
    const sweep = coalesce<Gone>(async (batch) => {
      const began = clock.steady();
      const addresses = batch.map(({ address }) => address);
      await this.#flush(id, addresses).catch((error) => this.#failed("all", error));
      for (const gone of batch) {
        pending.delete(gone);
        gone.swept.resolve();
      }
      await this.#after(Math.min(clock.steady() - began, MAX_COOLDOWN_MS));
    });
    const network = {
      known: [],
      byAddress: new IncrementalIndex<Participant>(({ address }) => [address]),
      pending,
      sweep,
      vacant: new VacantSlots(),
      abortAttempts: coalesce<string>((addresses) => this.#abortAttempts(id, addresses)),
    };
    this.#networks.set(id, network);
    return network;
  }

  #end({ pending, sweep }: PerNetwork, addresses: readonly string[]): void {
    if (addresses.length === 0) return;
    const all = addresses.map((address) => ({ address, swept: Promise.withResolvers<void>() }));
    for (const gone of all) pending.add(gone);
    void sweep(all);
  }

  #after(ms: number): Promise<void> {
    return sleep(this.#core.clock, ms, this.#closing.signal).catch(() => {});
  }

  /**
   * Aborts attempts to connect to these addresses. Established connections are spared, because a task that is not
   * announced yet may have one of the addresses by now.
   */
  async #abortAttempts(networkId: string, addresses: readonly string[]): Promise<void> {
    await this.#after(LOOKUP_MS);
    const all = new Set([...addresses, ...this.#ipv6Of(networkId, addresses)]);
    await this.#abortInSandboxes(networkId, async (ns) => tcpAttemptsTo(ns, all));
  }

  #ipv6Of(networkId: string, addresses: readonly string[]): string[] {
    const spec = this.#core.networks.get(networkId)?.spec;
    const dual = spec && dualStack(spec);
    return dual ? addresses.flatMap((address) => toIpv6(dual, address) ?? []) : [];
  }

  async #flush(networkId: string, addresses: readonly string[]): Promise<void> {
    const twins = this.#ipv6Of(networkId, addresses);
    await this.#flushIngressVeth(networkId, addresses);
    // Yield, so that the caller's table update runs first.
    await new Promise(setImmediate);
    await this.#abortInSandboxes(networkId, async (ns, isOpen) => {
      using conntrack = openConntrack(ns);
      const flows = [
        ...(await conntrack.take({ family: 4, replySrc: addresses })),
        ...(twins.length > 0 ? await conntrack.take({ family: 6, replySrc: twins }) : []),
      ];
      if (!isOpen()) return [];
      // An unreplied connection goes to another task when the SYN is retransmitted. The port of a closed one
      // may belong to a new connection by now.
      const streams = flows.filter(({ protocol, replied, closed }) => protocol === IPPROTO_TCP && replied && !closed);
      // A namespace without NAT has no conntrack entries, so check its sockets too.
      return [...streams, ...tcpConnectionsTo(ns, new Set([...addresses, ...twins]))];
    });
  }

  /**
   * Aborts the connections that `select` returns for each sandbox of a network. It yields to the event loop between
   * sandboxes, because a dump takes milliseconds even with few entries.
   */
  async #abortInSandboxes(
    networkId: string,
    select: (ns: NetNs, isOpen: () => boolean) => Promise<TcpConnection[]>,
  ): Promise<void> {
    const core = this.#core;
    const maybeYield = createYielder();
    for (const { sandbox } of attachedTo(core.world, networkId)) {
      await maybeYield();
      if (this.#closing.signal.aborted) return;
      const find = () => core.namespaces.find(sandboxKey(sandbox.id));
      const open = find();
      const ns = open?.ns;
      if (!open || !ns || sandbox.kind === "lb") continue;
      try {
        if (hasNoConnections(open)) continue;
        const isOpen = () => find() === open;
        const connections = await select(ns, isOpen);
        const ended = isOpen() ? abortTcp(ns, connections) : 0;
        if (ended > 0) core.log.info("closed connections to removed tasks", { sandbox: sandbox.id, ended });
      } catch (error) {
        this.#failed(sandbox.id, error);
      }
    }
  }

  /**
   * Flushes only connections through the ingress veth. The host may have unrelated connections to the same addresses.
   */
  async #flushIngressVeth(networkId: string, replySrc: readonly string[]): Promise<void> {
    const { world } = this.#core;
    if (ingressVethOf(world)?.network.spec.id === networkId) await this.#flushMarked(world, { replySrc });
  }

  async #flushMarked({ meshRouting }: PlanInputs, of: { replySrc?: readonly string[] }): Promise<void> {
    const { mark: value, mask } = meshRouting || defaultRouting;
    try {
      using conntrack = openConntrack();
      await conntrack.flush({ family: 4, ...of, mark: { value, mask } });
    } catch (error) {
      this.#failed("host", error);
    }
  }

  #failed(sandbox: string, error: unknown): void {
    this.#core.log.warn("failed to close connections to removed tasks; their clients will wait until they time out", {
      sandbox,
      error: messageOf(error),
    });
  }
}
