/**
 * Finds what was allocated twice because a node reported its holdings too late, and chooses which side gives way. Pure.
 */
import type { HeldAddress, HeldNetwork, Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { overlaps, parseIpv4Subnet, plainIp } from "../../../base/net/address.ts";
import type { Reader } from "../../store/memory.ts";
import { taskContainerName } from "../../specs/templates.ts";
import { isSkeinNode } from "../control/roles.ts";
import { neverRestarts } from "../orchestrator/failover.ts";
import { isDesiredRunning, isOver } from "../tasks.ts";
import { vnisOf } from "./drivers.ts";
import { containerOf } from "./holdings.ts";

export type AddressRemedy =
  | { readonly kind: "replace task"; readonly taskId: string }
  | { readonly kind: "replace virtual IP"; readonly serviceId: string }
  | { readonly kind: "replace load balancer address"; readonly nodeId: string }
  | { readonly kind: "reattach container"; readonly nodeId: string; readonly containerId: string };

export interface AddressConflict {
  readonly networkId: string;
  readonly address: string;
  readonly text: string;
  /** Undefined if one side is stopping anyway, or neither can move. */
  readonly remedy: AddressRemedy | undefined;
  readonly needsUser: boolean;
}

/** A user of an address, and how it can get another. */
interface Side {
  readonly name: string;
  readonly isStopping: boolean;
  readonly remedy: AddressRemedy | undefined;
}

const nameOf = ({ description, id }: Node): string => `node ${description?.hostname || id}`;
const keyOf = (networkId: string | undefined, address: string): string => `${networkId} ${address}`;
const hasContainer = ({ addresses }: HeldNetwork): boolean => addresses.some(({ containerId }) => containerId !== "");

const heldNetworks = (store: Reader): { node: Node; network: HeldNetwork }[] =>
  store.all("node").flatMap((node) => node.holdings?.networks.map((network) => ({ node, network })) ?? []);

/** A container that has requested another address still reports its old one for a moment. */
const isReattaching = (node: Node, networkId: string, containerId: string, store: Reader): boolean =>
  store
    .tasksOfNode(node.id)
    .filter((task) => containerOf(task) === containerId && !isOver(task))
    .some(({ spec }) => spec?.networks.some(({ target }) => target === networkId));

/** A node stops the tasks that the store does not know. Its load balancer stays as long as a container is attached. */
function heldSide(node: Node, network: HeldNetwork, held: HeldAddress, store: Reader): Side {
  const { containerId, isStatic, name, taskId } = held;
  if (taskId !== "") return { name: `task ${name} on ${nameOf(node)}`, isStopping: true, remedy: undefined };
  if (containerId === "") {
    return { name: `the load balancer of ${nameOf(node)}`, isStopping: !hasContainer(network), remedy: undefined };
  }
  const remedy = isStatic ? undefined : ({ kind: "reattach container", nodeId: node.id, containerId } as const);
  const isStopping = isReattaching(node, network.id, containerId, store);
  return { name: `container ${name} on ${nameOf(node)}`, isStopping, remedy };
}

function taskSide(task: Task, store: Reader): Side {
  const [containerId, node] = [containerOf(task), store.get("node", task.nodeId)];
  const place = node ? ` on ${nameOf(node)}` : "";
  if (containerId !== "") {
    const canMove = isSkeinNode(node) && !task.spec?.networks.some(({ addresses }) => addresses.length > 0);
    const remedy = canMove ? ({ kind: "reattach container", nodeId: task.nodeId, containerId } as const) : undefined;
    return { name: `container ${containerId.slice(0, 12)}${place}`, isStopping: false, remedy };
  }
  // A job, or a task that must not be restarted, would lose its work.
  const canMove = task.desiredState <= TaskState.RUNNING && !task.jobIteration && !neverRestarts(task);
  return {
    name: `task ${taskContainerName(task)}${place}`,
    isStopping: !isDesiredRunning(task),
    remedy: canMove ? { kind: "replace task", taskId: task.id } : undefined,
  };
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
  for (const { id: serviceId, endpoint, spec } of store.all("service")) {
    const name = `service ${spec?.annotations?.name}`;
    for (const { networkId, addr } of endpoint?.virtualIps ?? []) {
      add(networkId, [addr], () => ({ name, isStopping: false, remedy: { kind: "replace virtual IP", serviceId } }));
    }
  }
  for (const node of store.all("node")) {
    for (const { network, addresses } of node.attachments) {
      add(network?.id, addresses, () => ({
        name: `the load balancer of ${nameOf(node)}`,
        isStopping: false,
        // Docker does not change the address of an existing load balancer.
        remedy: isSkeinNode(node) ? { kind: "replace load balancer address", nodeId: node.id } : undefined,
      }));
    }
  }
  return sides;
}

/** The side that got the address after the restore gives way if it can. */
export function addressConflicts(store: Reader): AddressConflict[] {
  const held = heldNetworks(store).flatMap(({ node, network }) =>
    network.addresses.map((one) => ({ network, address: one.address, side: heldSide(node, network, one, store) })),
  );
  if (held.length === 0) return [];
  const sides = recordedSides(store, new Set(held.map(({ network, address }) => keyOf(network.id, address))));
  return held.flatMap(({ network, address, side }) => {
    const other = sides.get(keyOf(network.id, address));
    if (!other || (other.isStopping && !side.isStopping)) sides.set(keyOf(network.id, address), side);
    if (!other) return [];
    const isLasting = !side.isStopping && !other.isStopping;
    const remedy = isLasting ? (other.remedy ?? side.remedy) : undefined;
    const text = `after a restore, ${side.name} and ${other.name} both have ${plainIp(address)} on network ${network.name}`;
    return { networkId: network.id, address, text, remedy, needsUser: isLasting && !remedy };
  });
}

/** A network that the store does not know stays on a node for as long as a container is attached to it. */
function networkConflicts(store: Reader): string[] {
  return heldNetworks(store).flatMap(({ node, network: held }) => {
    if (store.get("network", held.id) || !hasContainer(held)) return [];
    const subnets = held.subnets.flatMap((subnet) => parseIpv4Subnet(subnet) ?? []);
    return store.all("network").flatMap((network) => {
      const own = network.ipam?.configs.flatMap(({ subnet }) => parseIpv4Subnet(subnet) ?? []) ?? [];
      const shared = [
        ...(vnisOf(network).some((vni) => held.vnis.includes(vni)) ? ["VXLAN id"] : []),
        ...(own.some((one) => subnets.some((other) => overlaps(one, other))) ? ["subnet"] : []),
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

/** For the log and `docker info`. */
export const conflictWarnings = (store: Reader): string[] => [
  ...addressConflicts(store).map(({ text, needsUser }) =>
    needsUser ? `${text}: stop one of them, or give it another address` : text,
  ),
  ...networkConflicts(store),
];
