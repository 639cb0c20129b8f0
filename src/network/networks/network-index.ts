/** The networks of a host by id, and by what is asked of them at each change: a host may have thousands of plain bridges. */
import type { NetworkState } from "../state.ts";

export class NetworkIndex extends Map<string, NetworkState> {
  /** Those that are no bridges. */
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

  /** Overlay networks, those on devices of the host, `host` and `none`. */
  others(): MapIterator<NetworkState> {
    return this.#others.values();
  }

  /** Names are free: several networks of the swarm, and one of this host, may share one. */
  named(name: string): NetworkState[] {
    return [...(this.#byName.get(name) ?? [])].flatMap((id) => this.get(id) ?? []);
  }
}
