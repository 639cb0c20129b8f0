/**
 * Turns a request for a local network into its complete state: validation with Docker's messages and order, driver
 * options, and address pools. It reads the state and the kernel without changing them.
 */
import { createHash } from "node:crypto";
import { type Family, formatSubnet, parseCidr } from "../../base/net/address.ts";
import { type AddressPoolBlock, defaultLocalPools } from "../../base/net/local-pools.ts";
import { conflict, forbidden, invalid, notFound, SkeinError } from "../../base/errors.ts";
import { missingFeature } from "../../kernel/feature.ts";
import type { Link } from "../../kernel/types.ts";
import type { Core } from "../core.ts";
import { checkAdvertising } from "../drivers/advertising.ts";
import { parseBridge } from "../drivers/bridge.ts";
import { type Parent, parseIpvlan, parseMacvlan } from "../drivers/macvlan.ts";
import { isDriver } from "../driver-names.ts";
import { completePools, parsePool, type TakenSubnets, uniqueLocalBlock } from "../ipam/request.ts";
import { ALIAS_PREFIX } from "../plan/types.ts";
import { bridgesOf } from "../plan/bridges.ts";
import type { NetworkState } from "../state.ts";
import type { IpamPool, NetworkSpec } from "../types.ts";

/** The parts of `Core` that validation reads. */
type LocalWorld = Pick<Core, "namespaces" | "networks" | "options" | "pools" | "store" | "world">;

/** Accepts what Docker accepts, including spaces, except characters that would break line-based output. */
function checkName(name: string): void {
  if (name.trim() === "") throw invalid("invalid network name: name is empty");
  if (/\p{Cc}/u.test(name)) throw invalid(`invalid network name: ${JSON.stringify(name)}`);
}

/** Checks and completes the description of a local network. */
export function completeLocal(host: LocalWorld, requested: NetworkSpec): NetworkState {
  checkName(requested.name);
  if (requested.scope === "local" && host.networks.named(requested.name).some(({ spec }) => spec.scope === "local")) {
    throw conflict(`network with name ${requested.name} already exists`);
  }
  if (requested.configOnly) {
    if (requested.ingress || requested.internal || requested.attachable) {
      throw forbidden(
        "configuration network can only contain network specific fields. " +
          "Network operator fields like [ ingress | internal | attachable | scope ] are not supported.",
      );
    }
    for (const pool of requested.ipam.config) if (pool.subnet) parsePool(pool);
    return { spec: { ...requested, driver: "null" }, userSubnets: false, bridgeByUser: false };
  }
  if (!isDriver(requested.driver)) throw notFound(`plugin "${requested.driver}" not found`);
  if (requested.driver === "host" || requested.driver === "null") {
    throw forbidden(`only one instance of "${requested.driver}" network is allowed`);
  }
  if (requested.ingress) throw forbidden("ingress network can only be created in swarm scope");
  if (!["", "default"].includes(requested.ipam.driver)) {
    throw notFound(`plugin "${requested.ipam.driver}" not found`);
  }
  const spec = requested.configFrom ? configured(host, requested) : requested;
  checkAdvertising(spec.options);
  const device = checkDriver(host, spec);
  // As in Docker, a bridge without IPv6 ignores an IPv6 subnet.
  const named = spec.ipam.config.filter(
    (pool) => spec.driver !== "bridge" || spec.enableIPv6 || parseCidr(pool.subnet)?.subnet.family !== 6,
  );
  const asks = named.some((pool) => pool.subnet) ? named : (device.pools ?? named);
  const gateway = needsGateway(spec);
  const config = completePools(asks, { ipv4: spec.enableIPv4, ipv6: spec.enableIPv6, gateway }, takenSubnets(host));
  return {
    spec: { ...spec, ipam: { ...spec.ipam, driver: spec.ipam.driver || "default", config } },
    userSubnets: named.some((pool) => pool.subnet !== ""),
    bridgeByUser: device.byUser,
  };
}

/** Decides for each address family whether the network gets a gateway address when none was given. */
function needsGateway(spec: NetworkSpec): Record<Family, boolean> {
  if (spec.driver === "bridge") {
    const { modes, inhibitIpv4 } = parseBridge(spec);
    return { 4: modes[4] !== "isolated" && !(spec.internal && inhibitIpv4), 6: modes[6] !== "isolated" };
  }
  const isRouted = (spec.driver === "macvlan" && !spec.internal) || spec.driver === "ipvlan";
  return { 4: isRouted, 6: isRouted };
}

/** Completes new pools for an existing bridge network. They may overlap its present subnets and routes. */
export function replacementPools(
  host: LocalWorld,
  { spec }: NetworkState,
  requested: readonly IpamPool[],
  ipv6: boolean,
): IpamPool[] {
  const pools = completePools(requested, { ipv4: true, ipv6, gateway: needsGateway(spec) }, takenSubnets(host, spec));
  // Clients expect the IPv4 pool first.
  return pools.sort((a, b) => Number(a.subnet.includes(":")) - Number(b.subnet.includes(":")));
}

/** Inherits pools, options and labels from a config-only network. */
function configured(host: LocalWorld, spec: NetworkSpec): NetworkSpec {
  if (
    spec.ipam.config.length > 0 ||
    Object.keys(spec.ipam.options ?? {}).length > 0 ||
    spec.enableIPv6 ||
    !spec.enableIPv4 ||
    labelled(spec)
  ) {
    throw forbidden(
      "user specified configurations are not supported if the network depends on a configuration network",
    );
  }
  if (Object.keys(spec.options).length > 0) {
    throw forbidden("network driver options are not supported if the network depends on a configuration network");
  }
  const source = host.networks.named(spec.configFrom).find((network) => network.spec.configOnly)?.spec;
  if (!source) throw notFound(`configuration network "${spec.configFrom}" does not exist`);
  const { ipam, options, enableIPv4, enableIPv6 } = source;
  return { ...spec, ipam, options, enableIPv4, enableIPv6, labels: { ...spec.labels, ...source.labels } };
}

/**
 * Validates the driver's options. `byUser` says whether the user created the network's bridge or parent device. For
 * such a bridge, `pools` is derived from its address.
 */
function checkDriver(host: LocalWorld, spec: NetworkSpec): { byUser: boolean; pools?: IpamPool[] } {
  switch (spec.driver) {
    case "bridge": {
      const { bridge } = parseBridge(spec);
      const { names, networks } = bridgesOf(host);
      const conflicting = networks[names.indexOf(bridge)];
      if (conflicting) {
        throw forbidden(
          `cannot create network ${spec.id} (${bridge}): conflicts with network ${conflicting.spec.id} (${bridge}): networks have same bridge name`,
        );
      }
      const pools = bridgeOfUser(host, bridge);
      return pools ? { byUser: true, pools } : { byUser: false };
    }
    case "macvlan":
    case "ipvlan": {
      const { parent } = spec.driver === "macvlan" ? parseMacvlan(spec) : parseIpvlan(spec);
      const byUser = deviceOfUser(host, parent.name) !== undefined;
      checkParent(host, spec.driver, parent, byUser);
      return { byUser };
    }
    case "overlay":
      throw invalid(
        'This node is not a swarm manager. Use "docker swarm init" or "docker swarm join" to connect this node to swarm and try again.',
      );
    case "host":
    case "null":
      return { byUser: false };
  }
}

/** Returns the device if it exists and Skein did not create it. */
export function deviceOfUser(host: LocalWorld, name: string): Link | undefined {
  const link = host.namespaces.host.rtnl.link(name);
  return link?.alias.startsWith(ALIAS_PREFIX) ? undefined : link;
}

/** Checks that the kernel supports the driver and that the parent device exists. */
function checkParent(host: LocalWorld, driver: "macvlan" | "ipvlan", parent: Parent, byUser: boolean): void {
  needFeature(driver, `${driver} networks`);
  if (byUser) return;
  if (parent.kind === "dummy") needFeature("dummy", `${driver} networks without -o parent=DEVICE`);
  if (parent.kind === "vlan") needFeature("vlan", `the VLAN sub-interface ${parent.name}`);
  const device = parent.kind === "vlan" ? parent.lower : parent.name;
  if (parent.kind !== "dummy" && !host.namespaces.host.rtnl.link(device)) {
    throw invalid(`the requested parent interface ${device} was not found on the Docker host`);
  }
}

/** Derives pools from the address of a user-created bridge, if it has one. */
function bridgeOfUser(host: LocalWorld, name: string): IpamPool[] | undefined {
  const link = deviceOfUser(host, name);
  if (!link) return undefined;
  if (link.kind !== "bridge") throw invalid(`existing interface ${name} is not a bridge`);
  const addr = host.namespaces.host.rtnl
    .addrs()
    .find((a) => a.link === link.index && a.family === 4 && a.scope === "global");
  const parsed = addr && parseCidr(`${addr.address}/${addr.prefix}`);
  return parsed ? [{ subnet: formatSubnet(parsed.subnet), gateway: addr.address }] : [];
}

/** Collects the subnets that new pools must avoid, except those of the bridge network whose pools they replace. */
function takenSubnets(host: LocalWorld, replaced?: NetworkSpec): TakenSubnets {
  const networks = host.pools
    .subnets()
    .filter((taken) => !replaced?.ipam.config.some(({ subnet }) => subnet === formatSubnet(taken)));
  const ownLink = replaced && host.namespaces.host.rtnl.link(parseBridge(replaced).bridge)?.index;
  // A network whose state file is unreadable keeps its subnets, because it needs them once the file is repaired.
  for (const { text } of host.store.unread()) {
    for (const [, subnet = ""] of text.matchAll(/"subnet":\s*"([^"]+)"/g)) {
      networks.push(...[parseCidr(subnet)?.subnet].filter((parsed) => parsed !== undefined));
    }
  }
  const configured = host.options.defaultAddressPools ?? defaultLocalPools;
  const blocks = configured.some(({ base }) => base.includes(":")) ? configured : [...configured, uniqueLocal(host)];
  return {
    networks,
    blocks,
    /** This is a getter because the routing table may be large, and is needed only to choose a subnet. */
    get hostRoutes() {
      return (
        host.namespaces.host.rtnl
          .routesOverlapping(blocks.flatMap(({ base }) => parseCidr(base)?.subnet ?? []).map(formatSubnet))
          .filter((route) => route.type === "unicast" && route.link !== ownLink)
          .flatMap((route) => parseCidr(route.dst)?.subnet ?? [])
          // A /1 route is effectively a default route.
          .filter((subnet) => subnet.prefix > 1)
      );
    },
  };
}

/**
 * Derives the host's block of unique local IPv6 addresses from the default bridge's ID, which is random and persistent.
 */
function uniqueLocal(host: LocalWorld): AddressPoolBlock {
  const first = host.networks.named("bridge")[0]?.spec.id;
  return uniqueLocalBlock(
    createHash("sha256")
      .update(first ?? "")
      .digest()
      .subarray(0, 5),
  );
}

/** Whether a local request has labels. A swarm network's labels come from the managers, not from the local request. */
const labelled = (spec: NetworkSpec): boolean => spec.scope === "local" && Object.keys(spec.labels).length > 0;

const kernelOptions = { macvlan: "MACVLAN", ipvlan: "IPVLAN", dummy: "DUMMY", vlan: "VLAN_8021Q" } as const;

function needFeature(feature: keyof typeof kernelOptions, what: string): void {
  const missing = missingFeature(feature);
  if (missing === undefined) return;
  throw new SkeinError(
    "notImplemented",
    `${what} need CONFIG_${kernelOptions[feature]}, which this kernel lacks: ${missing}`,
  );
}
