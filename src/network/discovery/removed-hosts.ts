/**
 * Decides which hosts are ignored because their node was removed from the swarm. Gossip itself still responds to them:
 * otherwise they would report this node as dead to Docker's nodes, which know nothing of removals.
 */
import type { NodeRemoval } from "../../base/net/removed-node.ts";

export class RemovedHosts {
  /** If this node is among the removed ones, it ignores all other hosts. */
  ownId = "";
  #removals: readonly NodeRemoval[] = [];
  #ids = new Set<string>();
  #addresses = new Set<string>();
  /** The node ID of the latest gossip member at each address, unless it has announced none. */
  readonly #idAt = new Map<string, string>();

  get removals(): readonly NodeRemoval[] {
    return this.#removals;
  }

  set(removals: readonly NodeRemoval[]): void {
    this.#removals = removals;
    this.#ids = new Set(removals.map(({ nodeId }) => nodeId));
    this.#addresses = new Set(removals.flatMap(({ addr }) => addr || []));
  }

  joined(address: string, nodeId: string | undefined): void {
    if (nodeId) this.#idAt.set(address, nodeId);
    else this.#idAt.delete(address);
  }

  /** Forgets the node IDs of the other addresses. */
  retain(isInUse: (address: string) => boolean): void {
    for (const address of this.#idAt.keys()) if (!isInUse(address)) this.#idAt.delete(address);
  }

  /** Takes a host's gossip address. */
  ignores(address: string): boolean {
    if (this.#ids.has(this.ownId)) return true;
    const nodeId = this.#idAt.get(address);
    return nodeId === undefined ? this.#addresses.has(address) : this.#ids.has(nodeId);
  }
}
