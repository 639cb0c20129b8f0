/**
 * Lists this host's overlay networks, with the addresses of its load balancers and standalone containers. The node
 * reports them, so that managers that were restored from a backup learn what is still in use.
 */
import { create } from "@bufbuild/protobuf";
import { type HeldNetwork, HeldNetworkSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { vnisIn } from "../../swarm/manager/deciding/allocator/drivers.ts";
import type { Engine } from "../types.ts";

export function heldNetworks({ containers, network }: Pick<Engine, "containers" | "network">): HeldNetwork[] {
  const attached = containers.attached();
  const overlays = network.list().filter(({ configOnly, driver }) => driver === "overlay" && !configOnly);
  return overlays.map((spec) => {
    const { id, name } = spec;
    const addresses = network.endpoints(id).flatMap(({ key, ipv4: address, name: endpointName }) => {
      if (key === "ingress-sbox" || key === `lb-${name}`) return { address };
      const use = attached.find(({ containerId, networkId }) => containerId === key && networkId === id);
      return use ? { address, containerId: key, name: endpointName, isStatic: use.isStatic } : [];
    });
    return create(HeldNetworkSchema, {
      id,
      name,
      addresses,
      vnis: vnisIn(spec.options),
      subnets: spec.ipam.config.map(({ subnet }) => subnet),
    });
  });
}
