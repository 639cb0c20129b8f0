/**
 * Determines which container owns a network namespace (`--network container:X`), and which containers may modify it.
 */
import { conflict, SkeinError } from "../../../base/errors.ts";
import { capabilitiesFor } from "../../../runtime/spec/capabilities.ts";
import type { EngineContext } from "../../context.ts";
import type { Container } from "../../store/container.ts";
import { type HostNames, joined } from "../config/spec.ts";

/** The container that this one's network mode names. */
export const shares = ({ record }: Container): string | undefined =>
  record.config.NetworkDisabled ? undefined : joined(record.hostConfig.NetworkMode);

/**
 * Follows the chain of `container:` modes to the namespace's owner. Throws if a container in the chain no longer
 * exists.
 */
export function networkOwner(ctx: EngineContext, container: Container): Container {
  const seen = new Set([container]);
  let owner = container;
  for (let ref = shares(owner); ref !== undefined; ref = shares(owner)) {
    owner = ctx.registry.get(ref);
    if (seen.has(owner)) throw conflict(`cannot join own network namespace: container ${owner.name} refers to itself`);
    seen.add(owner);
  }
  return owner;
}

/** Like `networkOwner`, but returns undefined instead of throwing. */
export function ownerIfAny(ctx: EngineContext, container: Container): Container | undefined {
  try {
    return networkOwner(ctx, container);
  } catch (error) {
    if (error instanceof SkeinError) return undefined;
    throw error;
  }
}

/**
 * The host and domain name to use. They are the owner's, because programs resolve their own name in the owner's
 * /etc/hosts.
 */
export function hostNames(ctx: EngineContext, container: Container): HostNames {
  const owner = container.record.hostConfig.UTSMode === "host" ? undefined : ownerIfAny(ctx, container);
  return (owner ?? container).record.config;
}

/** The `--sysctl` settings that belong to the network namespace. Keys may be written with slashes. */
export function networkSysctls({ record }: Container): Record<string, string> {
  const dotted = (key: string) =>
    key.startsWith("net/") ? key.replace(/[./]/g, (mark) => (mark === "/" ? "." : "/")) : key;
  const all = Object.entries(record.hostConfig.Sysctls).map(([key, value]) => [dotted(key), value] as const);
  return Object.fromEntries(all.filter(([key]) => key.startsWith("net.")));
}

/** Whether this container can modify the network namespace in ways that the owner's sandbox does not track. */
export function administers(container: Container): boolean {
  const { Privileged, CapAdd, CapDrop } = container.record.hostConfig;
  if (Privileged || capabilitiesFor(CapAdd, CapDrop).includes("CAP_NET_ADMIN")) return true;
  return shares(container) !== undefined && Object.keys(networkSysctls(container)).length > 0;
}

/** Call this before starting a process that can modify the network namespace. */
export function delegateNetwork(ctx: EngineContext, container: Container): void {
  const owner = ownerIfAny(ctx, container);
  if (owner) ctx.network.handOver(owner.id);
}
