/** The network drivers that the swarm allocates for, and helpers to classify a network. */
import type { Network } from "#proto/docker/swarmkit/objects_pb.js";
import type { NetworkSpec } from "#proto/docker/swarmkit/specs_pb.js";

const DEFAULT_DRIVER = "overlay";
export const VNI_OPTION = "com.docker.network.driver.overlay.vxlanid_list";

/** Each node creates networks with these drivers locally; the swarm allocates no addresses for them. */
const nodeLocal = new Set(["bridge", "host", "macvlan", "ipvlan", "null", "none"]);

export const driverName = (spec: NetworkSpec | undefined) => spec?.driverConfig?.name || DEFAULT_DRIVER;
export const isNodeLocal = (spec: NetworkSpec | undefined) => nodeLocal.has(driverName(spec));
export const isKnownDriver = (name: string) => name === DEFAULT_DRIVER || nodeLocal.has(name);

export const hasRequestedVni = (spec: NetworkSpec | undefined): boolean =>
  Boolean(spec?.driverConfig?.options[VNI_OPTION]);

export const vnisOf = ({ driverState }: Pick<Network, "driverState">): number[] => vnisIn(driverState?.options ?? {});

export function vnisIn(options: Readonly<Record<string, string>>): number[] {
  const list = options[VNI_OPTION] ?? "";
  return list
    .split(",")
    .map(Number)
    .filter((vni) => vni > 0);
}

export const isAllocated = (network: Network) => network.driverState !== undefined && network.ipam !== undefined;
