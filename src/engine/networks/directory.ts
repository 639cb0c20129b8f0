/** Finds networks by name, id or id prefix, those of this host and those of the swarm together. */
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
   * Each network once. The managers' word on an overlay goes before this node's copy; of other networks of the swarm
   * only the node knows the addresses. One that the managers have removed is none any more, though the last containers on
   * it are still being stopped here: its name is free. With a name, those that have it.
   */
  all(name?: string): NetworkSpec[] {
    const isMeant = (spec: NetworkSpec) => name === undefined || spec.name === name;
    const byId = new Map<string, NetworkSpec>();
    const ofSwarm = this.#swarm()?.list(name);
    const wanted = ofSwarm && new Set(ofSwarm.map(({ spec }) => spec.id));
    for (const spec of this.#local.list()) {
      if (!isMeant(spec)) continue;
      if (spec.scope === "local" || !wanted || wanted.has(spec.id)) byId.set(spec.id, spec);
    }
    for (const { spec } of ofSwarm ?? []) {
      if (!isMeant(spec)) continue;
      if (spec.driver === "overlay" || !byId.has(spec.id)) byId.set(spec.id, spec);
    }
    return [...byId.values()];
  }

  /** One look at the networks for who asks about many, by full id or full name. */
  finder(): (ref: string) => NetworkSpec | undefined {
    const all = this.all();
    const byName = new Map<string, NetworkSpec>();
    for (const spec of all) if (spec.scope === "local" || !byName.has(spec.name)) byName.set(spec.name, spec);
    const byId = new Map(all.map((spec) => [spec.id, spec]));
    return (ref) => byId.get(ref) ?? byName.get(ref);
  }

  /**
   * Docker's order: full id, full name, id prefix. A name that two scopes share means the local one. By its id a network is
   * found as long as this host has it.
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
    // The CLI looks for a service's network in the swarm: bridge and host have an object of their own there.
    return prefixed[0] ?? (scope === "swarm" ? this.#swarm()?.predefined(ref)?.spec : undefined);
  }

  /** Whether only the first few digits of an id speak for a network: that may be chance. */
  isGuess(ref: string): boolean {
    if (ref === "" || ref.length >= SHORT_ID) return false;
    const all = this.all();
    return all.some(({ id }) => id.startsWith(ref)) && !all.some(({ id, name }) => id === ref || name === ref);
  }

  /** For what a container's record has: a few digits of an id have become a name there, so what looks like them is a name. */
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
