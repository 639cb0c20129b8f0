/**
 * Finds addresses, subnets and VNIs that were allocated twice after a restore, because a node reported too late that it
 * still uses them (see `holdings.ts`). Chooses which user of an address has to request another. This module is pure.
 */
import type { HeldAddress, HeldNetwork, Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { overlaps, parseIpv4Subnet, plainIp } from "../../../../base/net/address.ts";
import type { Reader } from "../../../store/memory.ts";
import { taskContainerName } from "../../../specs/templates.ts";
import { isDesiredRunning, isOver } from "../../common/tasks.ts";
import { vnisOf } from "./drivers.ts";
import { attachedContainerId } from "./holdings.ts";

/** A standalone container must give up this address and request another. */
export interface AddressRemedy {
  readonly nodeId: string;
  readonly containerId: string;
  readonly address: string;
}

export interface AddressConflict {
  readonly networkId: string;
  readonly text: string;
  /** Undefined if one user is stopping anyway, or if the conflict cannot be resolved automatically. */
  readonly remedy: AddressRemedy | undefined;
  readonly needsUser: boolean;
}

/** A user of an address, and how it can get another. */
interface Side {
  readonly name: string;
  readonly isStopping: boolean;
  readonly remedy?: AddressRemedy | undefined;
}

const nameOf = ({ description, id }: Node): string => `node ${description?.hostname || id}`;
const keyOf = (networkId: string | undefined, address: string): string => `${networkId} ${address}`;
const hasContainer = ({ addresses }: HeldNetwork): boolean => addresses.some(({ containerId }) => containerId !== "");

const heldNetworks = (store: Reader): { node: Node; network: HeldNetwork }[] =>
  store.all("node").flatMap((node) => node.holdings?.networks.map((network) => ({ node, network })) ?? []);

/** Whether the container has already requested another address. It still reports its old one for a moment. */
const isReattaching = (node: Node, networkId: string, containerId: string, store: Reader): boolean =>
  store
    .tasksOfNode(node.id)
    .filter((task) => attachedContainerId(task) === containerId && !isOver(task))
    .some(({ spec }) => spec?.networks.some(({ target }) => target === networkId));

/**
 * Describes the user of an address that a node has reported. A task counts as stopping, because nodes stop the tasks
 * that the store does not know. A load balancer stays for as long as a container is attached.
 */
function heldSide(node: Node, network: HeldNetwork, held: HeldAddress, store: Reader): Side {
  const { containerId, name, taskId } = held;
  if (taskId !== "") return { name: `task ${name} on ${nameOf(node)}`, isStopping: true };
  const reattach = (container: HeldAddress | undefined) =>
    container && { nodeId: node.id, containerId: container.containerId, address: container.address };
  if (containerId === "") {
    // The node is allocated a load balancer address as soon as one of its containers is reattached.
    const hasNewAddress = node.attachments.some((attachment) => attachment.network?.id === network.id);
    const remedy = reattach(network.addresses.find(canReattach));
    return {
      name: `the load balancer of ${nameOf(node)}`,
      isStopping: hasNewAddress || !hasContainer(network),
      remedy,
    };
  }
  const isStopping = isReattaching(node, network.id, containerId, store);
  return {
    name: `container ${name} on ${nameOf(node)}`,
    isStopping,
    remedy: canReattach(held) ? reattach(held) : undefined,
  };
}

const canReattach = ({ containerId, isStatic, taskId }: HeldAddress): boolean =>
  containerId !== "" && taskId === "" && !isStatic;

function taskSide(task: Task, store: Reader): Side {
  const containerId = attachedContainerId(task);
  const node = store.get("node", task.nodeId);
  const place = node ? ` on ${nameOf(node)}` : "";
  if (containerId !== "") return { name: `container ${containerId.slice(0, 12)}${place}`, isStopping: false };
  return { name: `task ${taskContainerName(task)}${place}`, isStopping: !isDesiredRunning(task) };
}

/** The store's users of the wanted addresses. */
function recordedSides(store: Reader, wanted: ReadonlySet<string>): Map<string, Side> {
  const sides = new Map<string, Side>();
  const add = (networkId: string | undefined, addresses: readonly string[], side: () => Side) => {
    for (const key of addresses.map((address) => keyOf(networkId, address)))
      if (wanted.has(key)) sides.set(key, side());
  };
  for (const task of store.all("task")) {
    if (isOver(task)) continue;
    for (const { network, addresses } of task.networks) add(network?.id, addresses, () => taskSide(task, store));
  }
  for (const { endpoint, spec } of store.all("service")) {
    const name = `service ${spec?.annotations?.name}`;
    for (const { networkId, addr } of endpoint?.virtualIps ?? []) {
      add(networkId, [addr], () => ({ name, isStopping: false }));
    }
  }
  for (const node of store.all("node")) {
    for (const { network, addresses } of node.attachments) {
      add(network?.id, addresses, () => ({
        name: `the load balancer of ${nameOf(node)}`,
        isStopping: false,
      }));
    }
  }
  return sides;
}

/**
 * Lists the addresses with two users. A node can report any address, so the store's record always wins over a report.
 * Between two reports, either of which may be false, the operator decides.
 */
export function addressConflicts(store: Reader): AddressConflict[] {
  const held = heldNetworks(store).flatMap(({ node, network }) =>
    network.addresses.map((entry) => ({
      network,
      address: entry.address,
      side: heldSide(node, network, entry, store),
    })),
  );
  if (held.length === 0) return [];
  const sides = recordedSides(store, new Set(held.map(({ network, address }) => keyOf(network.id, address))));
  const recorded = new Set(sides.values());
  return held.flatMap(({ network, address, side }) => {
    const other = sides.get(keyOf(network.id, address));
    if (!other || (other.isStopping && !side.isStopping)) sides.set(keyOf(network.id, address), side);
    if (!other) return [];
    const isLasting = !side.isStopping && !other.isStopping;
    const remedy = isLasting && recorded.has(other) ? side.remedy : undefined;
    const text = `after a restore, ${side.name} and ${other.name} both have ${plainIp(address)} on network ${network.name}`;
    return { networkId: network.id, text, remedy, needsUser: isLasting && !remedy };
  });
}

/**
 * Describes collisions with networks that were lost in a restore. Those stay on a node while a container is attached.
 */
function networkConflicts(store: Reader): string[] {
  return heldNetworks(store).flatMap(({ node, network: held }) => {
    if (store.get("network", held.id) || !hasContainer(held)) return [];
    const subnets = held.subnets.flatMap((subnet) => parseIpv4Subnet(subnet) ?? []);
    return store.all("network").flatMap((network) => {
      const own = network.ipam?.configs.flatMap(({ subnet }) => parseIpv4Subnet(subnet) ?? []) ?? [];
      const shared = [
        ...(vnisOf(network).some((vni) => held.vnis.includes(vni)) ? ["VXLAN id"] : []),
        ...(own.some((ownSubnet) => subnets.some((heldSubnet) => overlaps(ownSubnet, heldSubnet))) ? ["subnet"] : []),
      ];
      if (shared.length === 0) return [];
      const containers = held.addresses.flatMap(({ containerId, name }) => (containerId === "" ? [] : name));
      return (
        `network ${network.spec?.annotations?.name} has the ${shared.join(" and ")} of network ${held.name}, which was lost ` +
        `in a restore but remains on ${nameOf(node)}: disconnect ${containers.join(", ")} from ${held.id.slice(0, 12)} there`
      );
    });
  });
}

/** The warnings about all conflicts, for the log and `docker info`. */
export const conflictWarnings = (store: Reader): string[] => [
  ...addressConflicts(store).map(({ text, needsUser }) =>
    needsUser ? `${text}: stop one of them, or give it another address` : text,
  ),
  ...networkConflicts(store),
];
