/**
 * The host's networks by ID, with secondary indexes that avoid scanning thousands of bridge networks on every change.
 */
import type { NetworkState } from "./state.ts";

export class NetworkIndex extends Map<string, NetworkState> {
  /** The networks that are not bridges. */
  readonly #others = new Map<string, NetworkState>();
  readonly #byName = new Map<string, Set<string>>();

  static of(networks: Iterable<NetworkState>): NetworkIndex {
    const table = new NetworkIndex();
    for (const network of networks) table.set(network.spec.id, network);
    return table;
  }

  override set(id: string, network: NetworkState): this {
    this.#forget(id);
    const { name, driver } = network.spec;
    if (driver !== "bridge") this.#others.set(id, network);
    const ids = this.#byName.get(name) ?? new Set();
    this.#byName.set(name, ids.add(id));
    return super.set(id, network);
  }

  override delete(id: string): boolean {
    this.#forget(id);
    return super.delete(id);
  }

  override clear(): void {
    this.#others.clear();
    this.#byName.clear();
    super.clear();
  }

  #forget(id: string): void {
    const name = this.get(id)?.spec.name;
    if (name === undefined) return;
    this.#others.delete(id);
    const ids = this.#byName.get(name);
    ids?.delete(id);
    if (ids?.size === 0) this.#byName.delete(name);
  }

  /** Returns the overlay, macvlan and ipvlan networks, `host` and `none`. */
  others(): MapIterator<NetworkState> {
    return this.#others.values();
  }

  /** Names are not unique: several swarm networks and one local network may share one. */
  named(name: string): NetworkState[] {
    return [...(this.#byName.get(name) ?? [])].flatMap((id) => this.get(id) ?? []);
  }
}
