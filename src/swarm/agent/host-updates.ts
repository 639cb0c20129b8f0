/**
 * Applies session messages to this host: its node object, the network keys and the manager list. Every message is
 * complete, so only differences from the previous one are passed on.
 */
import { isDeepStrictEqual } from "node:util";
import { equals } from "@bufbuild/protobuf";
import {
  type PinnedResources,
  PinnedResourcesSchema,
  type SessionMessage,
  type WireguardHosts,
  WireguardHostsSchema,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import { type Node, NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { EncryptionKey } from "#proto/docker/swarmkit/types_pb.js";
import { Emitter } from "../../base/async.ts";
import { type Clock, sleepWhile } from "../../base/time/clock.ts";
import type { Logger } from "../../base/log.ts";
import { hostOfAddress } from "../../base/net/host-port.ts";
import type { NodeRemoval } from "../../base/net/removed-node.ts";
import type { Executor } from "../types.ts";
import { CoalescingRunner } from "./coalescing-runner.ts";
import type { Remotes } from "./remotes.ts";

/**
 * How long to wait for the ingress address. A new node may register before it has one, and gets none if the swarm has
 * no ingress network.
 */
const INGRESS_ADDRESS_MS = 1_000;

export class HostUpdates {
  #clock: Clock;
  #nodeChanged = new Emitter<void>();
  #executor: Pick<Executor, "setManagers" | "setRemovedNodes">;
  #remotes: Remotes;
  #configure: CoalescingRunner<Node>;
  #keys: CoalescingRunner<EncryptionKey[]>;
  #wireguard: CoalescingRunner<{ hosts: WireguardHosts | undefined }>;
  #lastWireguard: { readonly hosts: WireguardHosts | undefined } | undefined;
  #pinned: CoalescingRunner<PinnedResources>;
  #lastPinned: PinnedResources | undefined;
  #removals: readonly NodeRemoval[];
  #node: Node | undefined;
  #lamportTimes = new Set<bigint>();
  #hosts = "";

  constructor(options: { executor: Executor; remotes: Remotes; clock: Clock; log: Logger }) {
    const { executor, remotes, clock, log } = options;
    this.#clock = clock;
    this.#executor = executor;
    this.#remotes = remotes;
    this.#removals = executor.removedNodes?.() ?? [];
    this.#configure = new CoalescingRunner("applying the node configuration", (n) => executor.configure(n), clock, log);
    const setHosts = async ({ hosts }: { hosts: WireguardHosts | undefined }) => executor.setWireguardHosts?.(hosts);
    this.#wireguard = new CoalescingRunner("setting the WireGuard keys", setHosts, clock, log);
    const setPinned = async (pinned: PinnedResources) => executor.setPinnedResources?.(pinned);
    this.#pinned = new CoalescingRunner("storing which volumes are pinned", setPinned, clock, log);
    this.#keys = new CoalescingRunner("setting the network keys", (k) => executor.setNetworkKeys(k), clock, log);
  }

  /** The node object of the last message. */
  get node(): Node | undefined {
    return this.#node;
  }

  /** The nodes that this one knows to be removed, which may include itself. */
  get removals(): readonly NodeRemoval[] {
    return this.#removals;
  }

  setRemovals(removals: readonly NodeRemoval[]): void {
    if (isDeepStrictEqual(removals, this.#removals)) return;
    this.#removals = removals;
    this.#executor.setRemovedNodes?.(removals);
  }

  apply(message: SessionMessage): void {
    this.#applyManagers(message);
    // Managers that send no list could not end a removal either, so none holds under them.
    this.setRemovals(message.removed?.nodes.map(({ nodeId, addr, expiresAt }) => ({ nodeId, addr, expiresAt })) ?? []);
    // Set the keys before the node, so that its ingress network can join gossip immediately.
    const { wireguard } = message;
    if (!this.#lastWireguard || !sameHosts(this.#lastWireguard.hosts, wireguard)) {
      this.#lastWireguard = { hosts: wireguard };
      this.#wireguard.set({ hosts: wireguard });
    }
    const keys = message.networkBootstrapKeys;
    if (keys.some((key) => !this.#lamportTimes.has(key.lamportTime))) {
      this.#lamportTimes = new Set(keys.map((key) => key.lamportTime));
      this.#keys.set(keys);
    }
    const { node, pinned } = message;
    if (pinned && !(this.#lastPinned && equals(PinnedResourcesSchema, pinned, this.#lastPinned))) {
      this.#lastPinned = pinned;
      this.#pinned.set(pinned);
    }
    if (!node) return;
    const changed = !this.#node || !equals(NodeSchema, stable(node), stable(this.#node));
    this.#node = node;
    if (!changed) return;
    this.#configure.set(node);
    this.#nodeChanged.emit();
  }

  /** After registration, resolves when the host has created the swarm's built-in networks or has failed to. */
  async configured(): Promise<void> {
    const lacksAddress = () => !this.#node?.attachments.length;
    await sleepWhile(this.#clock, INGRESS_ADDRESS_MS, lacksAddress, (changed) => this.#nodeChanged.on(changed));
    await this.#configure.tried();
  }

  close(): void {
    this.#configure.close();
    this.#keys.close();
    this.#pinned.close();
    this.#wireguard.close();
  }

  #applyManagers(message: SessionMessage): void {
    const managers = message.managers.flatMap(({ peer, weight }) =>
      peer?.addr ? [{ peer: { nodeId: peer.nodeId, addr: peer.addr }, weight: Number(weight) }] : [],
    );
    this.#remotes.replace(managers);
    const hosts = this.#remotes.peers().map((peer) => hostOfAddress(peer.addr));
    const key = [...hosts].sort().join(" ");
    if (key === this.#hosts) return;
    this.#hosts = key;
    this.#executor.setManagers(hosts);
  }
}

const sameHosts = (a: WireguardHosts | undefined, b: WireguardHosts | undefined): boolean =>
  a && b ? equals(WireguardHostsSchema, a, b) : a === b;

/** The node without the fields that this host ignores. */
function stable(node: Node): Node {
  return { ...node, meta: undefined, status: undefined, blockedPaths: [], holdings: undefined, volumeCopies: [] };
}
