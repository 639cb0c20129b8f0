/** Whose a container's network namespace is: with `--network container:X` another's; and who may change it. */
import { conflict, SkeinError } from "../../../base/errors.ts";
import { capabilitiesFor } from "../../../runtime/spec/capabilities.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../container.ts";
import { type HostNames, joined } from "../config/spec.ts";

/** The container that this one's network mode names. */
export const shares = ({ record }: Container): string | undefined =>
  record.config.NetworkDisabled ? undefined : joined(record.hostConfig.NetworkMode);

/** Whose namespace a container is in: the last of the row, or itself. Throws where one of the row is gone. */
export function networkOwner(ctx: EngineContext, container: Container): Container {
  const seen = new Set([container]);
  let owner = container;
  for (let ref = shares(owner); ref !== undefined; ref = shares(owner)) {
    owner = ctx.registry.get(ref);
    if (seen.has(owner)) throw conflict(`cannot join own network namespace: container ${owner.name} leads to itself`);
    seen.add(owner);
  }
  return owner;
}

/** The same, and undefined where it throws. */
export function ownerIfAny(ctx: EngineContext, container: Container): Container | undefined {
  try {
    return networkOwner(ctx, container);
  } catch (error) {
    if (error instanceof SkeinError) return undefined;
    throw error;
  }
}

/** What its processes are called: /etc/hosts is the owner's, and programs look their own name up there. */
export function hostNames(ctx: EngineContext, container: Container): HostNames {
  const owner = container.record.hostConfig.UTSMode === "host" ? undefined : ownerIfAny(ctx, container);
  return (owner ?? container).record.config;
}

/** Those of `--sysctl` that belong to a network namespace. They may be written with slashes. */
export function networkSysctls({ record }: Container): Record<string, string> {
  const dotted = (key: string) =>
    key.startsWith("net/") ? key.replace(/[./]/g, (mark) => (mark === "/" ? "." : "/")) : key;
  const all = Object.entries(record.hostConfig.Sysctls).map(([key, value]) => [dotted(key), value] as const);
  return Object.fromEntries(all.filter(([key]) => key.startsWith("net.")));
}

/** Whether a start of this container may change the network namespace in ways that its owner's sandbox does not know of. */
export function administers(container: Container): boolean {
  const { Privileged, CapAdd, CapDrop } = container.record.hostConfig;
  if (Privileged || capabilitiesFor(CapAdd, CapDrop).includes("CAP_NET_ADMIN")) return true;
  return shares(container) !== undefined && Object.keys(networkSysctls(container)).length > 0;
}

/** Before a process begins that may do so. */
export function delegateNetwork(ctx: EngineContext, container: Container): void {
  const owner = ownerIfAny(ctx, container);
  if (owner) ctx.network.handOver(owner.id);
}
