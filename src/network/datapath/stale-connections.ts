/**
 * Connections to tasks that are gone are forgotten: their next packet meets another task, which resets it, rather than silence;
 * those of this host's own containers end at once.
 *
 * For each container that has connections the kernel walks the table of the whole machine, a second for seventy. So that goes on
 * beside the changes of a network, which wait for it only when they bring such an address back.
 */
import { type Deferred, deferred, coalesce } from "../../base/async.ts";
import { sleep } from "../../base/time/clock.ts";
import { toIpv6 } from "../../base/net/dual-stack.ts";
import { messageOf } from "../../base/errors.ts";
import { IncrementalIndex } from "../../base/collections/incremental-index.ts";
import { changesBetween } from "../../base/collections/list.ts";
import { openConntrack } from "../../kernel/netfilter/conntrack.ts";
import { abortTcp, tcpConnectionsTo } from "../../kernel/sockets/sockdiag.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import type { Participant } from "../discovery/records.ts";
import { dualStack } from "../drivers/overlay.ts";
import { defaultRouting, ingressVethOf } from "../plan/ingress-veth.ts";
import { attachedTo, type PlanInputs } from "../plan/inputs.ts";
import { sandboxKey } from "../state.ts";

const IPPROTO_TCP = 6;
/** How long the daemon of a node that left is given to come back. */
const RETURN_MS = 5_000;
/** While tasks keep ending, as in an update, a sweep is followed by as long a rest, up to this. */
const REST_MS = 1_000;

interface Gone {
  readonly address: string;
  readonly swept: Deferred<void>;
}

interface OfNetwork {
  /** Who took part when the tables were last written. */
  known: readonly Participant[];
  readonly byAddress: IncrementalIndex<Participant>;
  /** Those whose connections are still to be ended. */
  readonly pending: Set<Gone>;
  readonly sweep: (gone: readonly Gone[]) => Promise<void>;
}

function takenAmong({ byAddress }: OfNetwork, everybody: readonly Participant[]): (address: string) => boolean {
  byAddress.follow(everybody);
  return (address) => byAddress.get(address) !== undefined;
}

export class StaleConnectionReaper {
  readonly #core: Core;
  readonly #cluster: Pick<GossipCluster, "everybody" | "isFinal">;
  readonly #networks = new Map<string, OfNetwork>();
  readonly #closing = new AbortController();

  constructor(core: Core, cluster: Pick<GossipCluster, "everybody" | "isFinal">) {
    this.#core = core;
    this.#cluster = cluster;
  }

  /**
   * The network's tables are in the kernel. The tasks of a suspected node are not gone, nor those of a host whose daemon is down; those of a node that left may only have a daemon
   * that is being restarted, which comes back under another name.
   */
  follow(id: string): void {
    const network = this.#networks.get(id) ?? this.#add(id);
    const now = this.#cluster.everybody(id);
    const isTaken = takenAmong(network, now);
    const left = changesBetween(network.known, now).gone.filter(({ address }) => !isTaken(address));
    const gone = [...new Map(left.map(({ address, owner }) => [address, owner]))];
    network.known = now;
    const dead = gone.filter(([, owner]) => this.#cluster.isFinal(owner)).map(([address]) => address);
    const lost = gone.filter(([, owner]) => !this.#cluster.isFinal(owner)).map(([address]) => address);
    this.#end(network, dead);
    if (lost.length === 0) return;
    void this.#after(RETURN_MS).then(() => {
      if (this.#closing.signal.aborted) return;
      const isBack = takenAmong(network, this.#cluster.everybody(id));
      this.#end(
        network,
        lost.filter((address) => !isBack(address)),
      );
    });
  }

  /** What to wait for before the tables may lead to the addresses of now: another task's connections would be ended with the former one's. */
  inTheWay(id: string): Promise<void> | undefined {
    const network = this.#networks.get(id);
    if (!network?.pending.size) return undefined;
    const isTaken = takenAmong(network, this.#cluster.everybody(id));
    return [...network.pending].find(({ address }) => isTaken(address))?.swept.promise;
  }

  forget(id: string): void {
    this.#networks.delete(id);
    const { world } = this.#core;
    // The leg went with it, and what was on its way there would now go anywhere.
    if (!ingressVethOf(world)) void this.#flushMarked(world, {});
  }

  close(): void {
    this.#closing.abort();
  }

  #add(id: string): OfNetwork {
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
      await this.#after(Math.min(clock.steady() - began, REST_MS));
    });
    const network = {
      known: [],
      byAddress: new IncrementalIndex<Participant>(({ address }) => [address]),
      pending,
      sweep,
    };
    this.#networks.set(id, network);
    return network;
  }

  #end({ pending, sweep }: OfNetwork, addresses: readonly string[]): void {
    if (addresses.length === 0) return;
    const all = addresses.map((address) => ({ address, swept: deferred<void>() }));
    for (const gone of all) pending.add(gone);
    void sweep(all);
  }

  #after(ms: number): Promise<void> {
    return sleep(this.#core.clock, ms, this.#closing.signal).catch(() => {});
  }

  /**
   * Each look at the kernel's connections takes milliseconds, however few there are: others get their turn in between.
   */
  async #flush(networkId: string, addresses: readonly string[]): Promise<void> {
    const core = this.#core;
    const spec = core.networks.get(networkId)?.spec;
    const dual = spec && dualStack(spec);
    const twins = dual ? addresses.flatMap((address) => toIpv6(dual, address) ?? []) : [];
    await this.#flushLeg(networkId, addresses);
    for (const { sandbox } of attachedTo(core.world, networkId)) {
      await new Promise(setImmediate);
      if (this.#closing.signal.aborted) return;
      const space = () => core.namespaces.find(sandboxKey(sandbox.id))?.ns;
      const ns = space();
      if (!ns || sandbox.kind === "lb") continue;
      try {
        using conntrack = openConntrack(ns);
        const flows = [
          ...(await conntrack.take({ family: 4, replySrc: addresses })),
          ...(twins.length > 0 ? await conntrack.take({ family: 6, replySrc: twins }) : []),
        ];
        if (space() !== ns) continue;
        // One that was not answered is dealt to another task when it is tried again.
        const streams = flows.filter(({ protocol, answered }) => protocol === IPPROTO_TCP && answered);
        // Where nothing is translated nothing is tracked.
        const ended = abortTcp(ns, [...streams, ...tcpConnectionsTo(ns, new Set([...addresses, ...twins]))]);
        if (ended > 0) core.log.info("closed connections to removed tasks", { sandbox: sandbox.id, ended });
      } catch (error) {
        this.#failed(sandbox.id, error);
      }
    }
  }

  /** Connections that went by the host's own leg: those of the host's own to the same addresses elsewhere are not ours. */
  async #flushLeg(networkId: string, replySrc: readonly string[]): Promise<void> {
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
