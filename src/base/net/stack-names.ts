/**
 * The DNS names that a stack reserves for its own tasks. Managers list them for each node, and its resolver applies
 * them. They come with the assignments, because gossip has no record of a service that is down, whose name would then
 * fall to another stack. Pure.
 */

/** A service of a stack. */
export interface StackEntry {
  readonly id: string;
  readonly name: string;
  readonly networks: readonly { readonly id: string; readonly aliases: readonly string[] }[];
  /** The service was removed while a task that is still on the node ran. */
  readonly isRemoved: boolean;
}

/** A service of a task's own stack, with its aliases on the networks that they share. */
export interface StackMember {
  readonly name: string;
  readonly aliases: readonly string[];
}

/**
 * Returns the services that share one of a task's networks. `docker stack rm` removes them one by one, so the task of a
 * removed service also gets the removed ones. It would otherwise use another stack's database while it stops.
 */
export function reservedNames(
  entries: readonly StackEntry[],
  serviceId: string,
  networkIds: readonly string[],
): StackMember[] {
  const exists = entries.some(({ id, isRemoved }) => id === serviceId && !isRemoved);
  return entries.flatMap(({ name, networks, isRemoved }) => {
    const shared = isRemoved && exists ? [] : networks.filter(({ id }) => networkIds.includes(id));
    return shared.length > 0 ? { name, aliases: [...new Set(shared.flatMap(({ aliases }) => aliases))] } : [];
  });
}

/** Sets a service of a stack, or deletes it if there is no entry. */
export interface StackChange {
  readonly stack: string;
  readonly id: string;
  readonly entry: StackEntry | undefined;
}

/** The services of each stack. A stack's list stays the same object until it changes. */
export type StackTable = ReadonlyMap<string, readonly StackEntry[]>;

export function withStackChanges(table: StackTable, changes: readonly StackChange[]): StackTable {
  const next = new Map(table);
  for (const [stack, own] of Map.groupBy(changes, (change) => change.stack)) {
    const entries = new Map(table.get(stack)?.map((entry) => [entry.id, entry]));
    for (const { id, entry } of own) {
      if (entry) entries.set(id, entry);
      else entries.delete(id);
    }
    if (entries.size > 0) next.set(stack, [...entries.values()]);
    else next.delete(stack);
  }
  return next;
}
