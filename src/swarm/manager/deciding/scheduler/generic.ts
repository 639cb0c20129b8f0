/**
 * Generic resources such as GPUs or licences. A node advertises them as a count or by name, and a task requests a count
 * or specific names. A named resource is assigned to at most one task. (SwarmKit: api/genericresource)
 */
import { create } from "@bufbuild/protobuf";
import { type GenericResource, GenericResourceSchema } from "#proto/docker/swarmkit/types_pb.js";

/** The resources of one kind that are assigned to tasks. */
interface Held {
  amount: bigint;
  /**
   * The number of tasks per name. It exceeds one only for tasks scheduled by a manager without generic resource
   * support.
   */
  readonly names: Map<string, number>;
}

/** A node's resources of one kind. */
interface Owned {
  amount: bigint;
  readonly names: string[];
}

function byKind(resources: readonly GenericResource[]): Map<string, Owned> {
  const kinds = new Map<string, Owned>();
  for (const { resource } of resources) {
    if (resource.case === undefined) continue;
    const { kind } = resource.value;
    const owned = kinds.get(kind) ?? { amount: 0n, names: [] };
    if (resource.case === "namedResourceSpec") owned.names.push(resource.value.value);
    else owned.amount += resource.value.value;
    kinds.set(kind, owned);
  }
  return kinds;
}

/** The resources assigned to one node's tasks. */
export class HeldResources {
  readonly #kinds = new Map<string, Held>();

  count(resources: readonly GenericResource[], sign: 1 | -1): void {
    for (const [kind, { amount, names }] of byKind(resources)) {
      const held = this.#kinds.get(kind) ?? { amount: 0n, names: new Map() };
      held.amount += amount * BigInt(sign);
      for (const name of names) {
        const holders = (held.names.get(name) ?? 0) + sign;
        if (holders === 0) held.names.delete(name);
        else held.names.set(name, holders);
      }
      this.#kinds.set(kind, held);
    }
  }

  /** For each kind and each name in `wanted`: how many are requested, and how many of the node's are free. */
  supply(has: readonly GenericResource[], wanted: readonly GenericResource[]) {
    const owned = byKind(has);
    return [...byKind(wanted)].flatMap(([kind, { amount, names }]) => {
      const here = owned.get(kind);
      const held = this.#kinds.get(kind);
      const total = (here?.amount ?? 0n) + BigInt(here?.names.length ?? 0);
      const free = total - (held?.amount ?? 0n) - BigInt(held?.names.size ?? 0);
      const taken = names.filter((name) => !here?.names.includes(name) || held?.names.has(name));
      if (taken.length > 0) return taken.map((name) => ({ name: `${kind} ${name}`, requested: 1n, free: 0n }));
      return { name: kind, requested: amount + BigInt(names.length), free };
    });
  }

  /**
   * Assigns `wanted` from the node's resources `has`. Returns undefined if too few are free. Existing assignments
   * still count if the node has since switched between counted and named resources.
   */
  claim(has: readonly GenericResource[], wanted: readonly GenericResource[]): GenericResource[] | undefined {
    const given: GenericResource[] = [];
    const owned = byKind(has);
    for (const [kind, { amount, names }] of byKind(wanted)) {
      const here = owned.get(kind);
      if (!here) return undefined;
      const held = this.#kinds.get(kind);
      const numbered = held?.amount ?? 0n;
      if (here.names.length > 0) {
        const free = here.names.filter((name) => !held?.names.has(name));
        const requested = free.filter((name) => names.includes(name));
        const others = free.filter((name) => !names.includes(name));
        if (names.some((name) => !requested.includes(name))) return undefined;
        if (amount > BigInt(others.length) - numbered) return undefined;
        given.push(...[...requested, ...others.slice(0, Number(amount))].map((value) => named(kind, value)));
      } else {
        if (names.length > 0) return undefined;
        if (amount > here.amount - numbered - BigInt(held?.names.size ?? 0)) return undefined;
        if (amount > 0n) given.push(discrete(kind, amount));
      }
    }
    return given;
  }
}

/** Whether a node still has the resources assigned to a task, in addition to those of the other tasks. */
export function stillHas(
  has: readonly GenericResource[],
  others: HeldResources,
  given: readonly GenericResource[],
): boolean {
  const owned = byKind(has);
  const lost = [...byKind(given)].some(([kind, { names }]) =>
    names.some((name) => !(owned.get(kind)?.names.includes(name) ?? false)),
  );
  const numbers = given.filter(({ resource }) => resource.case === "discreteResourceSpec");
  return !lost && others.claim(has, numbers) !== undefined;
}

export const discrete = (kind: string, value: bigint): GenericResource =>
  create(GenericResourceSchema, { resource: { case: "discreteResourceSpec", value: { kind, value } } });

export const named = (kind: string, value: string): GenericResource =>
  create(GenericResourceSchema, { resource: { case: "namedResourceSpec", value: { kind, value } } });
