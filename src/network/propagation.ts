/**
 * Names, backends or peers of a network changed, here or elsewhere: everything on this host that shows them follows, and
 * whoever waits for that is told. Changes that come while an earlier one is being followed are followed together.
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
import { overlayKey, type NamespaceKey } from "./state.ts";
import type { PathMtu } from "./maintenance/path-mtu.ts";

export interface PropagationParts {
  readonly core: Core;
  readonly cluster: GossipCluster;
  readonly datapath: Datapath;
  readonly encryption: NetworkEncryption;
  readonly names: SandboxDns;
  readonly neighbours: Neighbours;
  readonly pathMtu: PathMtu;
  /** The tables of a network are in the kernel. */
  readonly applied: (networkId: string) => void;
}

/**
 * Beside hundreds of containers a change takes long, and while tasks come and go the next one waits already. So after one that took
 * more than the first of these, others have as much time, up to the second; what comes meanwhile is followed together.
 */
const restMs = { from: 10, most: 200 };

export class Propagation {
  readonly #parts: PropagationParts;
  /** Changes by network that wait for their turn. */
  readonly #waiting = new Map<string, { changed: Set<Changed>; done: Promise<void> }>();
  /** By network: the participants that the kernel's tables here were made of, and the endpoints of other nodes that they lead to. */
  readonly #shown = new Map<string, { readonly participants: readonly Participant[]; readonly serving: Set<string> }>();

  /** By network: not before then is the next change followed. */
  readonly #restsUntil = new Map<string, number>();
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
        const rest = (this.#restsUntil.get(networkId) ?? 0) - clock.steady();
        if (rest > 0) await sleep(clock, rest, this.#closing.signal).catch(() => {});
        this.#waiting.delete(networkId);
        return await this.#follow(networkId, all);
      });
      next = { changed: all, done };
      this.#waiting.set(networkId, next);
    }
    for (const one of changed) next.changed.add(one);
    return next.done;
  }

  /** Gossip found another host: the filter of tunnels lets it in before anything of it is heard. */
  hostCame(): void {
    const { core, datapath } = this.#parts;
    if (!datapath.tunnelsChanged()) return;
    core
      .settle(["host"], "tables")
      .catch((error) => core.log.error("failed to add a new host to the VXLAN filter", { error: messageOf(error) }));
  }

  /** What the kernel's tables here make of an endpoint of another node; undefined before they were first written. */
  standing(networkId: string, endpointId: string): BackendState | undefined {
    if (!this.#parts.core.networks.has(networkId)) return "withdrawn";
    const serving = this.#shown.get(networkId)?.serving;
    if (!serving) return undefined;
    return serving.has(endpointId) ? "serving" : "withdrawn";
  }

  /** Nothing rests any more. */
  close(): void {
    this.#closing.abort();
  }

  /** The network is gone. */
  forget(networkId: string): void {
    const { datapath, names, neighbours } = this.#parts;
    this.#shown.delete(networkId);
    this.#restsUntil.delete(networkId);
    names.changed(networkId);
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
      // The host first: keys are there before frames find their way.
      await core.settle(datapath.tunnelsChanged() || encryption.changed() ? [...keys, "host"] : keys);
      neighbours.follow(networkId);
    }
    if (!changed.has("endpoints")) return;
    await datapath.prepare(network);
    for (let wait = datapath.gone.inTheWay(networkId); wait; wait = datapath.gone.inTheWay(networkId)) await wait;
    names.changed(networkId);
    datapath.changed(network);
    const participants = cluster.participants(networkId);
    const began = core.clock.steady();
    await datapath.show(network);
    const took = core.clock.steady() - began;
    // It went meanwhile, and is forgotten.
    if (!core.networks.has(networkId)) return;
    if (took > restMs.from) this.#restsUntil.set(networkId, began + took + Math.min(took, restMs.most));
    const early = network.spec.ingress && datapath.forgetEarly();
    this.#noteShown(networkId, participants);
    applied(networkId);
    // On a local network nothing is translated, and the kernel tells the peers of a process that ends.
    if (network.spec.driver === "overlay") datapath.gone.follow(networkId);
    await early;
  }

  #noteShown(networkId: string, participants: readonly Participant[]): void {
    const { participants: before = [], serving = new Set<string>() } = this.#shown.get(networkId) ?? {};
    const { gone, came } = changesBetween(before, participants);
    for (const { endpointId } of gone) serving.delete(endpointId);
    for (const { endpointId, local, draining } of came) if (!local && !draining) serving.add(endpointId);
    this.#shown.set(networkId, { participants, serving });
  }
}
