/** Finds local and swarm networks by name, id or id prefix. */
import { invalid, notFound } from "../../base/errors.ts";
import { SHORT_ID } from "../../base/id.ts";
import type { NetworkController, NetworkSpec } from "../../network/types.ts";
import type { SwarmNetworkSource } from "../types.ts";

export class NetworkDirectory {
  readonly #local: NetworkController;
  readonly #swarm: () => SwarmNetworkSource | undefined;

  constructor(local: NetworkController, swarm: () => SwarmNetworkSource | undefined) {
    this.#local = local;
    this.#swarm = swarm;
  }

  /**
   * Lists each network once, optionally only those with this name. For an overlay network, the managers' version takes
   * precedence over this node's copy. For other swarm networks, only the node knows the addresses. A network that the
   * managers have removed is omitted and its name is free, even while its last containers are still stopping here.
   */
  all(name?: string): NetworkSpec[] {
    const matchesName = (spec: NetworkSpec) => name === undefined || spec.name === name;
    const byId = new Map<string, NetworkSpec>();
    const ofSwarm = this.#swarm()?.list(name);
    const swarmIds = ofSwarm && new Set(ofSwarm.map(({ spec }) => spec.id));
    for (const spec of this.#local.list()) {
      if (!matchesName(spec)) continue;
      if (spec.scope === "local" || !swarmIds || swarmIds.has(spec.id)) byId.set(spec.id, spec);
    }
    for (const { spec } of ofSwarm ?? []) {
      if (!matchesName(spec)) continue;
      if (spec.driver === "overlay" || !byId.has(spec.id)) byId.set(spec.id, spec);
    }
    return [...byId.values()];
  }

  /** Indexes the networks once, for many lookups by full id or full name. */
  finder(): (ref: string) => NetworkSpec | undefined {
    const all = this.all();
    const byName = new Map<string, NetworkSpec>();
    for (const spec of all) if (spec.scope === "local" || !byName.has(spec.name)) byName.set(spec.name, spec);
    const byId = new Map(all.map((spec) => [spec.id, spec]));
    return (ref) => byId.get(ref) ?? byName.get(ref);
  }

  /**
   * Searches in Docker's order: full id, full name, id prefix. If two scopes share a name, the local network wins. A
   * lookup by id succeeds for as long as this host has the network.
   */
  find(ref: string, scope?: string): NetworkSpec | undefined {
    if (ref === "") return undefined;
    const all = this.all().filter((spec) => !scope || spec.scope === scope);
    const byId = all.find((spec) => spec.id === ref) ?? this.#here(ref, scope);
    if (byId) return byId;
    const named = all.filter((spec) => spec.name === ref);
    if (named.length > 0) return named.find((spec) => spec.scope === "local") ?? named[0];
    const prefixed = all.filter((spec) => spec.id.startsWith(ref));
    if (prefixed.length > 1)
      throw invalid(`network ${ref} is ambiguous (${prefixed.length} matches found based on ID prefix)`);
    // The CLI looks up a service's network in the swarm scope, where bridge and host have separate objects.
    return prefixed[0] ?? (scope === "swarm" ? this.#swarm()?.predefined(ref)?.spec : undefined);
  }

  /** Whether `ref` matches a network only by a short id prefix, which may be a coincidence. */
  isGuess(ref: string): boolean {
    if (ref === "" || ref.length >= SHORT_ID) return false;
    const all = this.all();
    return all.some(({ id }) => id.startsWith(ref)) && !all.some(({ id, name }) => id === ref || name === ref);
  }

  /**
   * Resolves a reference from a container's record. Records never contain short ID prefixes, so a reference that only
   * matches as a prefix is the name of another network.
   */
  recorded(ref: string): NetworkSpec | undefined {
    return this.isGuess(ref) ? undefined : this.find(ref);
  }

  #here(id: string, scope: string | undefined): NetworkSpec | undefined {
    const spec = this.#local.get(id);
    return spec && (!scope || spec.scope === scope) ? spec : undefined;
  }

  get(ref: string, scope?: string): NetworkSpec {
    const found = this.find(ref, scope);
    if (!found) throw notFound(`network ${ref} not found`);
    return found;
  }
}
