/**
 * Connects containers to networks. The sandbox is created at start and removed at stop; the desired networks are in the
 * record. On attachable swarm networks, an address is first requested from the managers.
 */
import { sleepWhile } from "../../../base/time/clock.ts";
import { forbidden, messageOf, notFound, SkeinError, unavailable } from "../../../base/errors.ts";
import { grpcCodeOf, status as grpcStatus } from "../../../base/grpc/grpc.ts";
import { shortId } from "../../../base/id.ts";
import { rpcErrorText } from "../../../base/grpc/rpc-error.ts";
import type { EndpointRequest, NetworkSpec } from "../../../network/types.ts";
import type { ContainerSpec } from "../../../runtime/types.ts";
import type { LocalNode } from "../../../swarm/types.ts";
import type { ConnectedSwarm, EngineContext } from "../../context.ts";
import { dnsWithDefaults } from "../../defaults.ts";
import type { Container } from "../../store/container.ts";
import { etcFiles, updateLinked, writeEtc } from "./etc-files.ts";
import { dropSwarmNetworks, isOutsideSwarm } from "./swarm-leave.ts";
import { nameLinks } from "./links.ts";
import { notRunning } from "../config/shared-namespaces.ts";
import { networkOwner, networkSysctls, shares } from "./network-owner.ts";
import { refuseOverlap } from "./subnet-overlap.ts";
import { sandboxPolicy } from "./policy.ts";
import { portBindings } from "./ports.ts";
import type { NetworkUse, StoredAttachment } from "../../store/container-record.ts";

/** How long to wait for a pending node to reach its managers. */
const MANAGERS_TIMEOUT_MS = 20_000;

interface Place {
  readonly netnsPath: string | undefined;
  readonly etc: ContainerSpec["etc"];
  /** The sandbox is its own, not another container's. */
  readonly own: boolean;
}

/** Creates the sandbox and connects it to all networks in the record. Rolls back on failure. */
export async function joinNetworks(ctx: EngineContext, container: Container): Promise<Place> {
  const other = shares(container);
  if (other !== undefined) return joinOther(ctx, other);
  const { record } = container;
  if (isOutsideSwarm(ctx)) dropSwarmNetworks(ctx, container);
  const { config, hostConfig: host } = record;
  const hostMode = host.NetworkMode === "host" && !config.NetworkDisabled;
  const sandbox = await ctx.network.createSandbox({
    id: record.id,
    mode: hostMode ? "host" : "private",
    hostname: config.Hostname,
    domainname: config.Domainname,
    dns: dnsWithDefaults(host, ctx.defaults),
    extraHosts: host.ExtraHosts.map((entry) => (/^[^:]+=/.test(entry) ? entry.replace("=", ":") : entry)),
    ports: hostMode || config.NetworkDisabled ? [] : portBindings(config, host),
    sysctls: networkSysctls(container),
    policy: sandboxPolicy(container),
  });
  try {
    for (const attachment of record.task?.attachments ?? []) await connectTask(ctx, container, attachment);
    for (const [key, use] of Object.entries(record.networks)) {
      if (!record.task?.attachments.some((attachment) => attachment.networkName === key)) {
        await connectUse(ctx, container, key, use);
      }
    }
    writeEtc(ctx, container);
    return { netnsPath: sandbox.path, etc: etcFiles(ctx, container), own: true };
  } catch (error) {
    await leaveNetworks(ctx, container);
    throw error;
  }
}

/** Resolves `--network container:X` to the namespace's owner and its path, which is undefined for the host network. */
export function networkToJoin(ctx: EngineContext, ref: string): { owner: Container; path: string | undefined } {
  const named = ctx.registry.get(ref);
  const other = networkOwner(ctx, named);
  for (const required of [named, other]) if (!required.up) throw notRunning("network", required);
  // An exited container counts as running until it has left its networks. A missing path would mean the host network.
  const sandbox = ctx.network.sandbox(other.id);
  if (!sandbox) throw notRunning("network", other);
  return { owner: other, path: sandbox.path };
}

function joinOther(ctx: EngineContext, ref: string): Place {
  const { owner, path } = networkToJoin(ctx, ref);
  return { netnsPath: path, etc: etcFiles(ctx, owner), own: false };
}

/**
 * Removes the sandbox and releases addresses allocated by the managers. Never rejects: the next daemon start cleans up
 * leftovers.
 */
export async function leaveNetworks(ctx: EngineContext, container: Container): Promise<void> {
  if (shares(container) !== undefined) return;
  try {
    await ctx.network.removeSandbox(container.id);
  } catch (error) {
    ctx.log.error("failed to remove a stopped container's network namespace; will retry at the next daemon start", {
      container: container.id,
      error: messageOf(error),
    });
  }
  for (const use of Object.values(container.record.networks)) {
    detachFromManagers(ctx, container, use);
  }
}

/** Releases the address in the background: nothing needs to wait for the managers. */
function detachFromManagers(ctx: EngineContext, container: Container, use: NetworkUse): void {
  const id = use.attachmentId;
  use.attachmentId = "";
  if (!id) return;
  ctx
    .swarm()
    ?.node.detachNetwork(id)
    .catch((error) =>
      ctx.log.warn("failed to release a container's address on a swarm network", {
        container: container.id,
        error: messageOf(error),
      }),
    );
}

/** The container's DNS names in addition to its own name. The default bridge has none. */
export function dnsNames(container: Container, network: NetworkSpec, use: NetworkUse): string[] {
  if (["bridge", "host", "none"].includes(network.name) && network.scope === "local") return [];
  const { config, id } = container.record;
  return [...new Set([...use.settings.Aliases, shortId(id), config.Hostname])].filter((name) => name !== "");
}

async function ensureNetwork(ctx: EngineContext, network: NetworkSpec, lbAddress: string | undefined): Promise<void> {
  if (ctx.network.get(network.id)) return;
  await ctx.network.create(network, lbAddress ? { lbAddress } : {});
}

async function connectTask(ctx: EngineContext, container: Container, stored: StoredAttachment): Promise<void> {
  const network = ctx.networks.find(stored.networkId);
  if (!network) throw notFound(`network ${stored.networkName} not found`);
  refuseOverlap(ctx, network, connected(ctx, container));
  await ensureNetwork(ctx, network, stored.lbAddress);
  const { service, ...request } = stored.request;
  const endpoint = await ctx.network.connect(container.id, {
    ...withoutEmpty(request),
    aliases: [...new Set([...request.aliases, shortId(container.id), container.record.config.Hostname])].filter(
      Boolean,
    ),
    networkId: network.id,
    ...(service && { service }),
  });
  const use = container.record.networks[network.name];
  if (use) use.networkId = endpoint.networkId;
}

function withoutEmpty(request: Omit<StoredAttachment["request"], "service">): Omit<EndpointRequest, "networkId"> {
  const { ipv4, ipv6, mac, ...rest } = request;
  return { ...rest, ...(ipv4 && { ipv4 }), ...(ipv6 && { ipv6 }), ...(mac && { mac }) };
}

/** The IDs of the networks that the container's sandbox is connected to. */
const connected = (ctx: EngineContext, container: Container): string[] =>
  ctx.network.sandboxEndpoints(container.id).map(({ networkId }) => networkId);

/**
 * Connects an existing sandbox to one network. With `replaces`, the sandbox's current endpoint on that network is
 * removed once a new address has been allocated.
 */
export async function connectUse(
  ctx: EngineContext,
  container: Container,
  key: string,
  use: NetworkUse,
  { replaces = false } = {},
): Promise<void> {
  const known = (use.networkId && ctx.networks.find(use.networkId)) || ctx.networks.recorded(key);
  using held = new DisposableStack();
  const network =
    known?.scope === "local" ? known : await attachThroughManagers(ctx, container, { key, known, use, held });
  if (replaces) await ctx.network.disconnect(container.id, network.id);
  refuseOverlap(ctx, network, connected(ctx, container));
  const { settings } = use;
  const mac = settings.MacAddress || mainMac(container, network);
  const allocated = allocatedAddresses.get(use);
  const ipv4 = allocated?.ipv4 ?? settings.IPAMConfig?.IPv4Address;
  const ipv6 = allocated?.ipv6 ?? settings.IPAMConfig?.IPv6Address;
  const endpoint = await ctx.network.connect(container.id, {
    networkId: network.id,
    name: container.name,
    aliases: dnsNames(container, network, use),
    links: nameLinks(ctx, key, use.settings.Links),
    ...(ipv4 && { ipv4 }),
    ...(ipv6 && { ipv6 }),
    spared: staticAddressesOn(ctx, network),
    ...(mac && { mac }),
    driverOptions: settings.DriverOpts,
    ...(settings.GwPriority !== 0 && { gatewayPriority: settings.GwPriority }),
  });
  use.networkId = endpoint.networkId;
}

/**
 * The static addresses of all containers, running or not. They are reserved because start order is arbitrary after a
 * reboot or in Compose.
 */
function staticAddressesOn(ctx: EngineContext, { name }: NetworkSpec): string[] {
  return ctx.registry.all().flatMap(({ record }) => {
    const named = record.networks[name]?.settings?.IPAMConfig;
    return named ? [named.IPv4Address, named.IPv6Address].filter(Boolean) : [];
  });
}

/** Older clients set one MAC address per container. It applies to the network that the network mode names. */
export function mainMac({ record }: Container, network: NetworkSpec): string {
  const mode = record.hostConfig.NetworkMode === "default" ? "bridge" : record.hostConfig.NetworkMode;
  const [first] = Object.keys(record.networks);
  // The mode is a short id, or no mode was given and the container has only non-default networks.
  const isMeant = network.id.startsWith(mode) || (mode === "bridge" && first === network.name);
  return mode === network.name || (isMeant && !(mode in record.networks)) ? record.config.MacAddress : "";
}

/** Addresses allocated by the managers, stored between their response and the connect. */
const allocatedAddresses = new WeakMap<NetworkUse, { ipv4?: string; ipv6?: string }>();

/**
 * Requests an address on a swarm network from the managers, and creates the network on this host. `held` keeps the
 * network here, because an earlier instruction from the managers to remove it may still be in flight.
 */
async function attachThroughManagers(
  ctx: EngineContext,
  container: Container,
  { key, known, use, held }: { key: string; known: NetworkSpec | undefined; use: NetworkUse; held: DisposableStack },
): Promise<NetworkSpec> {
  const swarm = await activeSwarm(ctx, key);
  const requested = [use.settings.IPAMConfig?.IPv4Address, use.settings.IPAMConfig?.IPv6Address].filter(
    (address): address is string => address !== undefined && address !== "",
  );
  const previous = use.attachmentId;
  try {
    const { attachmentId, task } = await swarm.node.attachNetwork({
      // Use the user's name, so that it appears in the managers' errors. They do not accept a short id.
      target: known?.id.startsWith(key) ? known.id : key,
      addresses: requested,
      containerId: container.id,
    });
    use.attachmentId = attachmentId;
    for (const { network } of task.networks) if (network) held.use(await ctx.network.hold(network.id));
    const [attachment] = await swarm.networks.attachments(task);
    if (!attachment) throw unavailable("the managers assigned no address");
    await ensureNetwork(ctx, attachment.network, attachment.lbAddress);
    const { ipv4, ipv6 } = attachment.request;
    allocatedAddresses.set(use, { ...(ipv4 !== undefined && { ipv4 }), ...(ipv6 !== undefined && { ipv6 }) });
    return attachment.network;
  } catch (error) {
    if (use.attachmentId !== previous) detachFromManagers(ctx, container, use);
    // A container that is being reattached still has its endpoint.
    use.attachmentId = previous;
    throw attachError(key, error);
  }
}

/**
 * Returns the swarm that may have the network `key`. Waits for a node that is joining or a manager that has just
 * started: it is not active yet, but its swarm's networks exist.
 */
export async function activeSwarm(ctx: EngineContext, key: string): Promise<ConnectedSwarm> {
  const swarm = ctx.swarm();
  if (!swarm) throw notFound(`network ${key} not found`);
  const { node } = swarm;
  const isPending = ({ preparing, state }: LocalNode) => preparing || state === "pending";
  const waited = sleepWhile(
    ctx.clock,
    MANAGERS_TIMEOUT_MS,
    () => isPending(node.local()),
    (changed) => node.onChange(changed),
    ctx.ending.signal,
  );
  await waited.catch(() => {});
  const local = node.local();
  if (local.state === "active") return swarm;
  if (local.state === "inactive" && !isPending(local)) throw notFound(`network ${key} not found`);
  const why = isPending(local) ? "this node has not found its managers yet" : local.error;
  throw unavailable(`Could not attach to network ${key}: ${why}`);
}

function attachError(key: string, error: unknown): SkeinError {
  // The agent's error already has the prefix.
  if (error instanceof SkeinError && /^(Could not attach to|attaching to) network /.test(error.message)) return error;
  const code = grpcCodeOf(error);
  const message = `Could not attach to network ${key}: ${rpcErrorText(error)}`;
  if (code === grpcStatus.NOT_FOUND) return notFound(message);
  if (code === grpcStatus.PERMISSION_DENIED) return forbidden(message);
  return new SkeinError(error instanceof SkeinError ? error.code : "internal", message, { cause: error });
}

/** Disconnects a running container from one network. */
export async function disconnectUse(ctx: EngineContext, container: Container, use: NetworkUse): Promise<void> {
  await ctx.network.disconnect(container.id, use.networkId);
  detachFromManagers(ctx, container, use);
  updateLinked(ctx, container);
}
