/**
 * Proves to a removed node that it was removed, and records in the store which removed hosts are back: those that ask
 * for that proof, and those that are alive in gossip.
 */
import type { CheckRemovalRequest } from "#proto/skein/swarm/nodes_pb.js";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { isRemovalProof, removalProof } from "../../../ca/removal-proof.ts";
import { returnedHosts } from "../../../status/removal.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { memberAddresses, storedRemovals } from "./removal-lists.ts";

const POLL_MS = 15_000;
/** A removed node asks every 15 s. */
const CALL_TTL_MS = 60_000;

export interface ReturnedHostsOptions {
  readonly store: ObjectStore;
  readonly clusterId: string;
  /** Whether gossip suspects a host; undefined if gossip does not know it. */
  readonly isSilent?: ((host: string) => boolean | undefined) | undefined;
  readonly clock: Clock;
  readonly log: Logger;
}

export class ReturnedHosts {
  readonly #options: ReturnedHostsOptions;
  readonly #calls = new Map<string, { readonly addr: string; readonly at: number }>();
  readonly close: () => void;

  constructor(options: ReturnedHostsOptions) {
    const { clock, log } = options;
    this.#options = options;
    for (const [nodeId, addr] of this.#recorded()) this.#calls.set(nodeId, { addr, at: clock.steady() });
    this.close = clock.every(POLL_MS, () => {
      this.#record().catch((error) => log.warn("failed to record a removed host that is back; retrying", { error }));
    });
  }

  /** Returns the proof, or "" unless the request is a removed node's. */
  prove({ nodeId, nonce, proof }: Pick<CheckRemovalRequest, "nodeId" | "nonce" | "proof">, addr: string): string {
    const { clock, clusterId, store } = this.#options;
    const key = store.view.get("cluster", clusterId)?.blacklistedCertificates[nodeId]?.removalKey;
    if (!key || !isRemovalProof(proof, key, "node", nonce)) return "";
    this.#calls.set(nodeId, { addr, at: clock.steady() });
    return removalProof(key, "manager", nonce);
  }

  #recorded(): Map<string, string> {
    const cluster = this.#options.store.view.get("cluster", this.#options.clusterId);
    return new Map(cluster ? returnedHosts(cluster).map(({ nodeId, addr }) => [nodeId, addr]) : []);
  }

  async #record(): Promise<void> {
    const { clock, clusterId, isSilent, store } = this.#options;
    const back = new Map<string, string>();
    for (const { nodeId, addr } of storedRemovals(store.view, clusterId).nodes)
      if (addr && isSilent?.(addr) === false) back.set(nodeId, addr);
    for (const [nodeId, { addr, at }] of this.#calls) {
      // A host that has left and joined again is a member at the address from which it asked.
      if (clock.steady() - at > CALL_TTL_MS || memberAddresses(store.view).has(addr)) this.#calls.delete(nodeId);
      else back.set(nodeId, addr);
    }
    const recorded = this.#recorded();
    if (recorded.size === back.size && [...back].every(([nodeId, addr]) => recorded.get(nodeId) === addr)) return;
    await store.update((tx) => {
      const cluster = tx.get("cluster", clusterId);
      if (!cluster) return;
      const entries = Object.entries(cluster.blacklistedCertificates).map(([nodeId, entry]) => [
        nodeId,
        { ...entry, returnedAt: back.get(nodeId) ?? "" },
      ]);
      tx.update("cluster", { ...cluster, blacklistedCertificates: Object.fromEntries(entries) });
    });
  }
}
