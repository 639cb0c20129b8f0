/** Decides which names and which participants belong to a task's own stack. Pure. */
import { memoizeLast } from "../../base/collections/memo.ts";
import { reservedNames, type StackEntry, type StackMember } from "../../base/net/stack-names.ts";

export interface OwnStack {
  readonly name: string;
  /** The full name of the task's own service. */
  readonly service: string;
  readonly serviceId: string;
  /** See `SandboxPolicy.stackServices`. */
  readonly services: readonly StackMember[];
}

export interface StackScope extends Pick<OwnStack, "service"> {
  /** Whether a service of the stack has this name, even if it has no task. */
  reserves(name: string): boolean;
  includes(participant: { readonly name: string; readonly service: StackMember | undefined }): boolean;
}

/** `entries` are the services of the stack, and `networks` those on which the task resolves names. */
export const stackScope = memoizeLast(scopeOf);

function scopeOf(
  { name: stack, service: own, serviceId, services: sent }: OwnStack,
  entries: readonly StackEntry[] | undefined,
  networks: readonly { readonly id: string }[],
): StackScope {
  const networkIds = networks.map(({ id }) => id);
  const services = [...sent, ...reservedNames(entries ?? [], serviceId, networkIds)];
  const members = new Set(services.map(({ name }) => name));
  const names = new Set(
    services
      .flatMap(({ name, aliases }) => [name, ...aliases])
      .flatMap((name) => [name.toLowerCase(), `tasks.${name.toLowerCase()}`]),
  );
  return {
    service: own,
    reserves: (name) => names.has(name),
    includes({ name, service }) {
      // A task that takes no connections for its service still has the name SERVICE.SLOT.ID.
      if (!service) return name.includes(".") && members.has(name.slice(0, name.indexOf(".")));
      // The service KEY of a stack file is called STACK_KEY, and has the alias KEY. That needs no list from the managers.
      return members.has(service.name) || service.aliases.some((alias) => service.name === `${stack}_${alias}`);
    },
  };
}
