/** `docker network connect` and `disconnect`. */
import { conflict, forbidden, invalid } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import type { EndpointSettings } from "../../request-schemas.ts";
import type { Containers } from "../../types.ts";
import type { Container } from "../../store/container.ts";
import { checkSettings, use } from "../lifecycle/create.ts";
import { findNetworks } from "./network-refs.ts";
import { updateLinked } from "./etc-files.ts";
import { activeSwarm, connectUse, disconnectUse } from "./networking.ts";
import { dropSwarmNetworks } from "./swarm-leave.ts";
import { refuseOverlap } from "./subnet-overlap.ts";

function refuseShared(container: Container): void {
  const mode = container.record.hostConfig.NetworkMode;
  if (mode.startsWith("container:")) {
    throw invalid(
      "container sharing network namespace with another container or host cannot be connected to any other network",
    );
  }
}

/** Merges the settings when a stopped container is connected again. New values take precedence. */
function combined(before: EndpointSettings, now: EndpointSettings): EndpointSettings {
  return {
    IPAMConfig: now.IPAMConfig?.IPv4Address || now.IPAMConfig?.IPv6Address ? now.IPAMConfig : before.IPAMConfig,
    Links: now.Links.length > 0 ? now.Links : before.Links,
    Aliases: now.Aliases.length > 0 ? now.Aliases : before.Aliases,
    MacAddress: now.MacAddress || before.MacAddress,
    DriverOpts: { ...before.DriverOpts, ...now.DriverOpts },
    GwPriority: now.GwPriority || before.GwPriority,
  };
}

export async function connectContainer(
  ctx: EngineContext,
  container: Container,
  networkRef: string,
  settings: EndpointSettings,
): Promise<void> {
  await ctx.locks.run(container.id, async () => {
    const { record } = container;
    if (record.state.status === "removing" || record.state.status === "dead") {
      throw conflict(
        `Container ${record.id} is marked for removal and cannot be connected or disconnected to the network ${networkRef}`,
      );
    }
    refuseShared(container);
    if (record.config.NetworkDisabled) throw conflict(`container ${record.name} was created with NetworkDisabled`);
    const network = (await findNetworks(ctx, container.id, [networkRef]))(networkRef);
    if (!network) await activeSwarm(ctx, networkRef);
    const key = network?.name ?? networkRef;
    if (network?.driver === "host") {
      throw invalid("cannot connect container to host network");
    }
    if (record.hostConfig.NetworkMode === "host") {
      throw invalid(
        "container sharing network namespace with another container or host cannot be connected to any other network",
      );
    }
    if (record.networks.none !== undefined || (network?.driver === "null" && Object.keys(record.networks).length > 0)) {
      throw invalid(
        "container cannot be connected to multiple networks with one of the networks in private (none) mode",
      );
    }
    const known = record.networks[key];
    if (known && container.up) {
      if (network?.scope === "swarm") throw conflict(`${record.name} is already attached to network ${key}`);
      throw forbidden(`endpoint with name ${record.name} already exists in network ${key}`);
    }
    checkSettings(key, settings, network);
    const requested = use(known ? combined(known.settings, settings) : settings, network?.id ?? "");
    refuseOverlap(ctx, network, Object.keys(record.networks));
    if (container.up) {
      await connectUse(ctx, container, key, requested);
      if (!record.task) await ctx.network.setActivity(record.id, "active");
    }
    record.networks[key] = requested;
    if (container.up) updateLinked(ctx, container);
    await ctx.registry.save(container);
  });
}

export function attached(ctx: EngineContext): ReturnType<Containers["attached"]> {
  return ctx.registry.all().flatMap(({ record }) =>
    Object.values(record.networks)
      .filter(({ attachmentId }) => attachmentId !== "")
      .map(({ networkId, settings: { IPAMConfig: requested } }) => ({
        containerId: record.id,
        networkId,
        isStatic: Boolean(requested?.IPv4Address || requested?.IPv6Address),
      })),
  );
}

/**
 * Gives a container a new address after the managers reassigned its old one. See `Containers.reattach`. The old
 * endpoint stays unless the managers provide a new address.
 */
export async function reattach(ctx: EngineContext, id: string, networkId: string, address: string): Promise<void> {
  await ctx.locks.run(id, async () => {
    const container = ctx.registry.find(id);
    const entry = Object.entries(container?.record.networks ?? {}).find(([, known]) => known.networkId === networkId);
    const hasIt = ctx.network.endpoints(networkId).some(({ key, ipv4 }) => key === id && ipv4 === address);
    if (!container?.up || !entry || !hasIt) return;
    await connectUse(ctx, container, entry[0], entry[1], { replaces: true });
    await ctx.network.setActivity(id, "active");
    updateLinked(ctx, container);
    await ctx.registry.save(container);
    ctx.log.warn("gave a container a new address, because its own was allocated again after a restore", {
      container: container.name,
      network: entry[0],
      from: address,
    });
  });
}

/**
 * Removes the swarm networks from running containers after this host has left its swarm. Stopped containers keep them,
 * because the host may rejoin before they start.
 */
export async function leaveSwarm(ctx: EngineContext): Promise<void> {
  for (const container of ctx.registry.all()) {
    await ctx.locks.run(container.id, () => {
      if (container.up) dropSwarmNetworks(ctx, container);
    });
  }
}

export async function disconnect(ctx: EngineContext, container: Container, networkRef: string): Promise<void> {
  await ctx.locks.run(container.id, async () => {
    const { record } = container;
    // A stopped container can be disconnected from a network that no longer exists.
    const gone = record.networks[networkRef] && !container.up ? { id: "", name: networkRef, driver: "" } : undefined;
    const network = ctx.networks.find(networkRef) ?? gone ?? ctx.networks.get(networkRef);
    if (network.driver === "host" || record.hostConfig.NetworkMode === "host") {
      throw invalid("container cannot be disconnected from host network or connected to host network");
    }
    const entry = Object.entries(record.networks).find(
      ([key, known]) => (known.networkId !== "" && known.networkId === network.id) || key === network.name,
    );
    if (!entry) throw forbidden(`container ${record.id} is not connected to network ${network.name}`);
    const [key, known] = entry;
    // Save the record first: after a crash, `lifecycle/crash-recovery.ts` removes an endpoint that the record does not
    // list.
    const before = record.networks;
    record.networks = Object.fromEntries(Object.entries(before).filter(([name]) => name !== key));
    await ctx.registry.save(container);
    try {
      if (container.up) await disconnectUse(ctx, container, known);
    } catch (error) {
      record.networks = before;
      ctx.registry.saveInBackground(container);
      throw error;
    }
  });
}
