/**
 * Resolves a name for a sandbox. The full name is tried on each network in order. Then each suffix, from the right, is
 * tried as a network name: `a.b.c`, then `a.b` on network `c`, then `a` on network `b.c`. At each step the sandbox's
 * link aliases take precedence. Before all that, a task's own stack answers alone for the names that it has.
 */
import type { StackScope } from "../own-stack.ts";
import type { NameNetwork, NameRecord, NameView, SrvTarget } from "./types.ts";
import { A, AAAA } from "./wire.ts";

/** Returns the sandbox's stack if one of its services or tasks has the name. Nothing else then answers for it. */
export function owningStack(name: string, view: NameView): StackScope | undefined {
  const stack = view.stack?.();
  const isOwn = stack && (stack.reserves(name) || view.networks().some((network) => network.lookup(name, stack)));
  return isOwn ? stack : undefined;
}

/**
 * Returns the record, or undefined if no network has the name. A record with addresses in the requested family is
 * preferred to an earlier one without.
 */
export function lookup(name: string, type: number, view: NameView): NameRecord | undefined {
  const networks = view.networks();
  const stack = owningStack(name, view);
  if (stack) {
    const own = networks.flatMap((network) => network.lookup(name, stack) ?? []);
    return own.find((record) => suits(record, type)) ?? own[0];
  }
  let known: NameRecord | undefined;
  for (let dot = name.length; dot > 0; dot = name.lastIndexOf(".", dot - 1)) {
    const label = dot === name.length ? name : name.slice(0, dot);
    const suffix = dot === name.length ? undefined : name.slice(dot + 1);
    for (const byAlias of [true, false]) {
      for (const network of networks) {
        if (suffix !== undefined && network.name.toLowerCase() !== suffix) continue;
        const record = byAlias ? throughAlias(network, label) : plain(network, label);
        if (!record) continue;
        if (suits(record, type)) return record;
        known ??= record;
      }
      if (known) return known;
    }
  }
  return known;
}

function throughAlias(network: NameNetwork, name: string): NameRecord | undefined {
  const target = network.alias?.(name);
  return target === undefined ? undefined : network.lookup(target);
}

function plain(network: NameNetwork, name: string): NameRecord | undefined {
  // A link alias shadows the container that has the same name.
  return network.alias?.(name) === undefined ? network.lookup(name) : undefined;
}

function suits(record: NameRecord, type: number): boolean {
  if (type === A) return record.ipv4.length > 0;
  if (type === AAAA) return record.ipv6.length > 0;
  return true;
}

export function srvOf(name: string, view: NameView): readonly SrvTarget[] | undefined {
  const stack = owningStack(name.replace(/^_[^.]+\._[^.]+/, "tasks"), view);
  for (const network of view.networks()) {
    const targets = network.srv?.(name, stack);
    if (targets && targets.length > 0) return targets;
  }
  return undefined;
}
