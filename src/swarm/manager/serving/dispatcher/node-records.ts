/**
 * Writes what sessions report about a node, other than its state: the duplicate-identity notice, a manager's address,
 * blocked data paths, and the addresses that the node still uses after a restore (`allocator/holdings.ts`).
 */
import { isIP } from "node:net";
import { equals } from "@bufbuild/protobuf";
import { type BlockedPath, BlockedPathSchema, type HeldNetwork, type Node } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Logger } from "../../../../base/log.ts";
import { isPort, splitHostPort } from "../../../../base/net/host-port.ts";
import { duplicateText, isDuplicateText } from "../../../status/duplicates.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { withReportedHoldings } from "../../deciding/allocator/holdings.ts";
import { validBlockedPaths, validHoldings } from "../../deciding/validation/reports.ts";
import { nodeWriteBytes, WriteBudget } from "../../common/write-budget.ts";

/**
 * How long the duplicate-identity notice lasts. A refused host renews it every 30 s, and Docker's agents more often.
 */
const NOTICE_MS = 75_000;

const samePaths = (a: readonly BlockedPath[], b: readonly BlockedPath[]): boolean =>
  a.length === b.length && a.every((path, index) => b[index] && equals(BlockedPathSchema, path, b[index]));

export class NodeRecords {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #budget: WriteBudget;
  readonly #notices = new Map<string, { readonly text: string; readonly cancel: () => void }>();

  constructor(store: ObjectStore, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
    this.#budget = new WriteBudget(clock);
  }

  /** Shows the conflict in the node's status until it is no longer reported. */
  duplicate(nodeId: string, holderHost: string, refusedHost: string): void {
    const text = duplicateText(nodeId, holderHost, refusedHost);
    const last = this.#notices.get(nodeId);
    last?.cancel();
    if (last?.text !== text) this.#log.error(text);
    const cancel = this.#clock.after(NOTICE_MS, () => {
      this.#notices.delete(nodeId);
      this.#setMessage(nodeId, "");
    });
    this.#notices.set(nodeId, { text, cancel });
    this.#setMessage(nodeId, text);
  }

  /**
   * `addr` is the address that the session's holder advertises. The membership reconciler writes the leader's own
   * address.
   */
  managerAddress(nodeId: string, addr: string): void {
    this.#change(nodeId, (node) => {
      const { managerStatus } = node;
      if (!managerStatus || managerStatus.leader || managerStatus.addr === addr) return undefined;
      const { host = "", port } = splitHostPort(addr) ?? {};
      return isIP(host) === 0 || !isPort(port) ? undefined : { ...node, managerStatus: { ...managerStatus, addr } };
    });
  }

  blockedPaths(nodeId: string, reported: readonly BlockedPath[]): void {
    const blockedPaths = validBlockedPaths(reported);
    this.#change(nodeId, (node) =>
      samePaths(node.blockedPaths, blockedPaths) ? undefined : { ...node, blockedPaths },
    );
  }

  /**
   * Stores the networks that a node uses after a restore. Docker's agents and older ones report none, which also ends
   * the allocator's wait for them.
   */
  holdings(nodeId: string, reported: HeldNetwork[]): void {
    if (!this.#store.view.get("node", nodeId)?.holdings) return;
    const networks = validHoldings(reported);
    if (networks) this.#change(nodeId, (node, store) => withReportedHoldings(node, networks, store));
  }

  close(): void {
    for (const { cancel } of this.#notices.values()) cancel();
  }

  #setMessage(nodeId: string, message: string): void {
    this.#change(nodeId, (node) => {
      const { status } = node;
      if (status?.state !== NodeStatus_State.READY || status.message === message) return undefined;
      return message || isDuplicateText(status.message) ? { ...node, status: { ...status, message } } : undefined;
    });
  }

  /** A write that fails, or exceeds the node's budget, is repeated by the next heartbeat or report. */
  #change(nodeId: string, change: (node: Node, store: Reader) => Node | undefined): void {
    const current = this.#store.view.get("node", nodeId);
    const changed = current && change(current, this.#store.view);
    if (!changed || !this.#budget.trySpend(nodeId, nodeWriteBytes(changed))) return;
    this.#store
      .update((tx) => {
        const node = tx.get("node", nodeId);
        const next = node && change(node, tx);
        if (next) tx.update("node", next);
      })
      .catch((error) => this.#log.warn("failed to update a node", { node: nodeId, error }));
  }
}
