/**
 * After a restore, limits how long the allocator waits for nodes to report the addresses that they use (`holdings.ts`),
 * and resolves the conflicts that late reports reveal.
 */
import { create } from "@bufbuild/protobuf";
import { ReattachmentSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { ObjectStore, StoreChange } from "../../../store/store.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { type AddressConflict, addressConflicts, conflictWarnings } from "./conflicts.ts";
import { withHoldings } from "./holdings.ts";
import { RESTORE_WAIT_MS } from "./state.ts";

const DEBOUNCE_MS = 100;

function requestReattachments(tx: Transaction, conflicts: readonly AddressConflict[]): void {
  for (const node of tx.all("node")) {
    const requests = conflicts.flatMap(({ networkId, remedy }) =>
      remedy?.nodeId === node.id
        ? create(ReattachmentSchema, { containerId: remedy.containerId, networkId, address: remedy.address })
        : [],
    );
    // One reattachment can resolve the conflicts of both a container and the load balancer.
    const reattach = [
      ...new Map(requests.map((request) => [`${request.networkId} ${request.address}`, request])).values(),
    ];
    const next = withHoldings(node, { reattach });
    if (next) tx.update("node", next);
  }
}

/** Whether a conflict may have begun or ended. */
function concernsAddresses({ action, kind, object, old }: StoreChange): boolean {
  if (kind === "task") return action === "remove" || object.networks !== old?.networks;
  return kind === "node" || kind === "service" || kind === "network";
}

export class RestoreReconciler {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  /** When the wait ends. Each new leader restarts it, because nodes cannot report while there is no leader. */
  readonly #deadline: number;
  #logged = new Set<string>();

  constructor(store: ObjectStore, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
    this.#deadline = clock.steady() + RESTORE_WAIT_MS;
    this.#loop = new ReconcileLoop({
      name: "reconciliation after a restore",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () => this.#tick(),
    });
    // Only a restore, which precedes this leader's services, and this loop give a node holdings.
    const isNeeded = store.view.all("node").some(({ holdings }) => holdings);
    this.#stopWatching = isNeeded
      ? store.onCommit((changes) => changes.some(concernsAddresses) && this.#loop.mark())
      : () => {};
    if (isNeeded) this.#loop.mark();
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
  }

  async #tick(): Promise<void> {
    const store = this.#store;
    await this.#limitWait();
    const warnings = conflictWarnings(store.view);
    for (const warning of warnings) if (!this.#logged.has(warning)) this.#log.warn(warning);
    this.#logged = new Set(warnings);
    if (warnings.length === 0 && !store.view.all("node").some(({ holdings }) => holdings?.reattach.length)) return;
    await store.update((tx) => requestReattachments(tx, addressConflicts(tx)));
  }

  async #limitWait(): Promise<void> {
    const awaited = this.#store.view.all("node").filter(({ holdings }) => holdings?.awaited);
    if (awaited.length === 0) return;
    const leftMs = this.#deadline - this.#clock.steady();
    if (leftMs > 0) return this.#loop.markIn(leftMs);
    await this.#store.batch(awaited, (tx, { id }) => {
      const node = tx.get("node", id);
      const next = node && withHoldings(node, { awaited: false });
      if (next) tx.update("node", next);
    });
    this.#log.warn("some nodes have not reported their addresses since the restore; allocating without them", {
      nodes: awaited.map(({ description, id }) => description?.hostname || id).join(),
    });
  }
}
