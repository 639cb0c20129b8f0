/**
 * Generic resources: GPUs, licences, whatever a node says it has, as a number of like ones or by name. A task requests a
 * number of a kind, or certain names; a name is never with two tasks. (SwarmKit: api/genericresource)
 */
import { create } from "@bufbuild/protobuf";
import { type GenericResource, GenericResourceSchema } from "#proto/docker/swarmkit/types_pb.js";

/** Resources of a kind that tasks hold. */
interface Held {
  amount: bigint;
  /** How many tasks hold a name: more than one only where a manager without this file has placed them. */
  readonly names: Map<string, number>;
}

/** What a node has of a kind. */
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

/** What the tasks of one node hold. */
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

  /**
   * What a task gets that asks for `wanted` on a node that has `has`; undefined when too little is left. A node may have
   * changed between number and names since its tasks came: those count all the same.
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

/** Whether a node still has what a task on it was given, beside what others hold. */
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
