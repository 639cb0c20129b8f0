/**
 * After the managers are restored from a backup, nodes still use addresses, subnets and VNIs that were allocated since
 * the backup. They report these "holdings" with their heartbeats, and `Node.holdings` keeps those that the store does
 * not account for, so that they are not allocated again. This module is pure.
 */
import { create, equals } from "@bufbuild/protobuf";
import {
  type Cluster,
  type HeldAddress,
  type HeldNetwork,
  HoldingsSchema,
  type NetworkAttachment,
  type Node,
  type Task,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { isOver, isSkeinNode, stateOf } from "../../common/tasks.ts";
import { hasRequestedVni, vnisOf } from "./drivers.ts";
import { isDead } from "./state.ts";

/**
 * A restore skips a random number of VNIs in this range, so that two restores of one backup do not use the same ones.
 */
const skippedVnis = { min: 10_000, max: 100_000 };

/** Makes the allocator of a restored store wait for what the nodes hold. `random` is from 0 to 1. */
export function doubtAllocations(tx: Transaction, random: number): void {
  for (const node of tx.all("node")) {
    const holdings = create(HoldingsSchema, { awaited: isSkeinNode(node), networks: node.holdings?.networks ?? [] });
    tx.update("node", { ...node, holdings });
  }
  // Reallocate pending tasks. They may have been scheduled since the backup, and still use their address on some node.
  for (const task of tx.all("task")) {
    if (!task.status || stateOf(task) !== TaskState.PENDING || task.desiredState > TaskState.COMPLETE) continue;
    if (task.networks.every(({ addresses }) => addresses.length === 0)) continue;
    tx.update("task", { ...task, networks: [], status: { ...task.status, state: TaskState.NEW, err: "" } });
  }
  // A VNI cannot be changed while its network is in use, so it must not collide even with those that are never
  // reported.
  const skipped = skippedVnis.min + Math.floor(random * (skippedVnis.max - skippedVnis.min));
  const dynamic = tx.all("network").filter(({ spec }) => !hasRequestedVni(spec));
  const last = dynamic.flatMap(vnisOf).reduce((a, b) => Math.max(a, b), 0);
  for (const cluster of tx.all("cluster")) {
    tx.update("cluster", { ...cluster, firstVni: (Math.max(last, cluster.firstVni ?? 0) + skipped) % 2 ** 24 });
  }
}

/** Whether `markRestored` has ever run on this swarm. */
export const wasRestored = (cluster: Cluster): boolean => cluster.firstVni !== undefined;

/** The ID of the standalone container that an attachment task represents; otherwise "". */
export const attachedContainerId = ({ spec }: Task): string =>
  spec?.runtime.case === "attachment" ? spec.runtime.value.containerId : "";

export const hasAddress = (attachments: readonly NetworkAttachment[], networkId: string, address: string): boolean =>
  attachments.some(({ network, addresses }) => network?.id === networkId && addresses.includes(address));

function isRecorded(node: Node, networkId: string, held: HeldAddress, store: Reader): boolean {
  const { address, containerId, taskId } = held;
  if (taskId !== "") {
    const task = store.get("task", taskId);
    return task?.nodeId === node.id && !isDead(task) && hasAddress(task.networks, networkId, address);
  }
  if (containerId === "") return hasAddress(node.attachments, networkId, address);
  return store
    .tasksOfNode(node.id)
    .some(
      (task) =>
        attachedContainerId(task) === containerId && !isOver(task) && hasAddress(task.networks, networkId, address),
    );
}

/**
 * The node with these changes to its holdings; undefined if nothing changes. A node without holdings stops reporting.
 */
export function withHoldings(node: Node, change: Partial<NonNullable<Node["holdings"]>>): Node | undefined {
  const before = node.holdings ?? create(HoldingsSchema);
  const holdings = { ...before, ...change };
  return equals(HoldingsSchema, before, holdings) ? undefined : { ...node, holdings };
}

/** The node after a heartbeat that reported these networks; undefined if nothing changes. */
export function withReportedHoldings(node: Node, reported: readonly HeldNetwork[], store: Reader): Node | undefined {
  if (!node.holdings) return undefined;
  const networks = reported.flatMap((network) => {
    const addresses = network.addresses.filter((held) => !isRecorded(node, network.id, held, store));
    return addresses.length > 0 || !store.get("network", network.id) ? { ...network, addresses } : [];
  });
  if (networks.length === 0 && node.holdings.reattach.length === 0) return { ...node, holdings: undefined };
  return withHoldings(node, { awaited: false, networks });
}
