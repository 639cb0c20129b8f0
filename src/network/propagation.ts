/**
 * Applies changes of a network's DNS records, backends or peers to everything on this host that depends on them, and
 * notifies waiting callers. Changes that arrive while an earlier one is being applied are coalesced.
 */

import { sleep } from "../base/time/clock.ts";
import { messageOf } from "../base/errors.ts";
import { changesBetween } from "../base/collections/list.ts";
import type { Core } from "./core.ts";
import type { Datapath } from "./datapath/datapath.ts";
import type { NetworkEncryption } from "./datapath/encryption.ts";
import type { BackendState } from "./discovery/acknowledgements.ts";
import type { GossipCluster } from "./discovery/cluster.ts";
import type { Participant } from "./discovery/records.ts";
import type { Changed } from "./discovery/tables.ts";
import type { SandboxDns } from "./dns/sandbox-dns.ts";
import type { Neighbours } from "./sandboxes/neighbours.ts";
import { type NamespaceKey, overlayKey } from "./state.ts";
import type { PathMtu } from "./maintenance/path-mtu.ts";
import { attachedTo } from "./plan/inputs.ts";

export interface PropagationParts {
  readonly core: Core;
  readonly cluster: GossipCluster;
  readonly datapath: Datapath;
  readonly encryption: NetworkEncryption;
  readonly names: SandboxDns;
  readonly neighbours: Neighbours;
  readonly pathMtu: PathMtu;
  /** Called after a network's tables were loaded. */
  readonly applied: (networkId: string) => void;
}

/**
 * An update changes the tables of every local container on the network, and during task churn the next one is already
 * waiting. So it is followed by a pause, in which changes are coalesced: the more containers, the more changes share an
 * update. After a slow one, as on a network with thousands of tasks, the pause is at least as long.
 */
const cooldownMs = { slow: 10, perContainer: 5, most: 500 };
const FEW_CONTAINERS = 20;

const cooldownAfter = (tookMs: number, containers: number): number =>
  Math.min(
    Math.max(tookMs > cooldownMs.slow ? tookMs : 0, (containers - FEW_CONTAINERS) * cooldownMs.perContainer),
    cooldownMs.most,
  );

export class Propagation {
  readonly #parts: PropagationParts;
  /** Queued changes, by network. */
  readonly #waiting = new Map<string, { changed: Set<Changed>; done: Promise<void> }>();
  /**
   * For each network, the participants from which the loaded tables were built, and the IDs of the remote endpoints to
   * which those tables send connections.
   */
  readonly #applied = new Map<
    string,
    { readonly participants: readonly Participant[]; readonly serving: Set<string> }
  >();

  /** By network: the earliest time for the next update. */
  readonly #cooldownUntil = new Map<string, number>();
  readonly #closing = new AbortController();

  constructor(parts: PropagationParts) {
    this.#parts = parts;
  }

  /** Resolves when a state that includes the caller's change is in the kernel. */
  changed(networkId: string, ...changed: readonly Changed[]): Promise<void> {
    let next = this.#waiting.get(networkId);
    if (!next) {
      const all = new Set<Changed>();
      const { clock, locks } = this.#parts.core;
      const done = locks.run(`follow ${networkId}`, async () => {
        const rest = (this.#cooldownUntil.get(networkId) ?? 0) - clock.steady();
        if (rest > 0) await sleep(clock, rest, this.#closing.signal).catch(() => {});
        this.#waiting.delete(networkId);
        return await this.#follow(networkId, all);
      });
      next = { changed: all, done };
      this.#waiting.set(networkId, next);
    }
    for (const kind of changed) next.changed.add(kind);
    return next.done;
  }

  /** Updates the VXLAN filter: for a new host before its records arrive, and for a removed one. */
  hostsChanged(): void {
    const { core, datapath } = this.#parts;
    if (!datapath.tunnelsChanged()) return;
    core
      .settle(["host"], "tables")
      .catch((error) => core.log.error("failed to update the hosts of the VXLAN filter", { error: messageOf(error) }));
  }

  /** Returns the state of a remote endpoint in the local kernel tables, or undefined before their first load. */
  standing(networkId: string, endpointId: string): BackendState | undefined {
    if (!this.#parts.core.networks.has(networkId)) return "withdrawn";
    const serving = this.#applied.get(networkId)?.serving;
    if (!serving) return undefined;
    return serving.has(endpointId) ? "serving" : "withdrawn";
  }

  /** Disables the pauses, for shutdown. */
  close(): void {
    this.#closing.abort();
  }

  /** Call after a network was removed. */
  forget(networkId: string): void {
    const { datapath, names, neighbours } = this.#parts;
    this.#applied.delete(networkId);
    this.#cooldownUntil.delete(networkId);
    void names.changed(networkId);
    datapath.forget(networkId);
    neighbours.forget(networkId);
  }

  async #follow(networkId: string, changed: ReadonlySet<Changed>): Promise<void> {
    const { core, cluster, datapath, encryption, names, neighbours, pathMtu, applied } = this.#parts;
    const network = core.networks.get(networkId);
    if (!network) return;
    if (changed.has("peers")) {
      await pathMtu.follow();
      const keys: NamespaceKey[] = [overlayKey(networkId)];
      // `settle` reconciles the host first, so the encryption keys exist before the FDB entries.
      await core.settle(datapath.tunnelsChanged() || encryption.changed() ? [...keys, "host"] : keys);
      neighbours.follow(networkId);
    }
    if (!changed.has("endpoints")) return this.#coolDown(networkId, 0);
    await datapath.prepare(network);
    for (let wait = datapath.gone.blockingFlush(networkId); wait; wait = datapath.gone.blockingFlush(networkId))
      await wait;
    datapath.changed(network);
    const participants = cluster.participants(networkId);
    const began = core.clock.steady();
    let took: number;
    try {
      await datapath.show(network);
      took = core.clock.steady() - began;
    } finally {
      // Update DNS after the tables, so that a new service's name does not lead to a virtual IP without a rule.
      await names.changed(networkId);
    }
    // The network was removed in the meantime.
    if (!core.networks.has(networkId)) return;
    this.#coolDown(networkId, took);
    const early = network.spec.ingress && datapath.flushEarlyUdpFlows();
    this.#noteShown(networkId, participants);
    applied(networkId);
    // Local networks use no VIPs, and the kernel itself closes the connections of a process that exits.
    if (network.spec.driver === "overlay") datapath.gone.follow(networkId);
    await early;
  }

  #coolDown(networkId: string, tookMs: number): void {
    const { core } = this.#parts;
    if (!core.networks.has(networkId)) return;
    const pauseMs = cooldownAfter(tookMs, attachedTo(core.world, networkId).length);
    this.#cooldownUntil.set(networkId, core.clock.steady() + pauseMs);
  }

  #noteShown(networkId: string, participants: readonly Participant[]): void {
    const { participants: before = [], serving = new Set<string>() } = this.#applied.get(networkId) ?? {};
    const { gone, came } = changesBetween(before, participants);
    for (const { endpointId } of gone) serving.delete(endpointId);
    for (const { endpointId, local, draining, starting } of came)
      if (!local && !draining && !starting) serving.add(endpointId);
    this.#applied.set(networkId, { participants, serving });
  }
}
