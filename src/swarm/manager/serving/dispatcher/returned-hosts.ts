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
import { timestampMs } from "../../common/defaults.ts";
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

interface RemovalCall {
  readonly addr: string;
  readonly at: number;
  /** The wall-clock time, for comparison with the creation of nodes. */
  readonly date: number;
}

export class ReturnedHosts {
  readonly #options: ReturnedHostsOptions;
  readonly #calls = new Map<string, RemovalCall>();
  readonly close: () => void;

  constructor(options: ReturnedHostsOptions) {
    const { clock, log } = options;
    this.#options = options;
    for (const [nodeId, addr] of this.#recorded()) this.#noteCall(nodeId, addr);
    this.close = clock.every(POLL_MS, () => {
      this.#record().catch((error) => log.warn("failed to record a removed host that is back; retrying", { error }));
    });
  }

  /** Returns the proof, or "" unless the request is a removed node's. */
  prove({ nodeId, nonce, proof }: Pick<CheckRemovalRequest, "nodeId" | "nonce" | "proof">, addr: string): string {
    const { clusterId, store } = this.#options;
    const key = store.view.get("cluster", clusterId)?.blacklistedCertificates[nodeId]?.removalKey;
    if (!key || !isRemovalProof(proof, key, "node", nonce)) return "";
    this.#noteCall(nodeId, addr);
    return removalProof(key, "manager", nonce);
  }

  #noteCall(nodeId: string, addr: string): void {
    const { clock } = this.#options;
    this.#calls.set(nodeId, { addr, at: clock.steady(), date: clock.now() });
  }

  /**
   * Whether the host has left and joined again. Behind NAT its address says nothing, so a node of its name that was
   * created since the call counts too. If that is another host, the next call shows it.
   */
  #hasRejoined(nodeId: string, { addr, date }: RemovalCall): boolean {
    const { clusterId, store } = this.#options;
    const hostname = store.view.get("cluster", clusterId)?.blacklistedCertificates[nodeId]?.hostname;
    const newer = store.view.all("node").filter(({ meta }) => timestampMs(meta?.createdAt) > date);
    return memberAddresses(store.view).has(addr) || newer.some(({ description }) => description?.hostname === hostname);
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
    for (const [nodeId, call] of this.#calls) {
      if (clock.steady() - call.at > CALL_TTL_MS || this.#hasRejoined(nodeId, call)) this.#calls.delete(nodeId);
      else back.set(nodeId, call.addr);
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
