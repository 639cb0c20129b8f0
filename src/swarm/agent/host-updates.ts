/**
 * What session messages tell this host: its own node object, the gossip keys, the managers. Every message is
 * complete; the host is told only of what differs from the last one.
 */
import { equals } from "@bufbuild/protobuf";
import {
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
import type { Executor } from "../types.ts";
import { CoalescingRunner } from "./coalescing-runner.ts";
import type { Remotes } from "./remotes.ts";

/** A new node may be registered before it has its address on ingress, and in a swarm without that network none comes. */
const INGRESS_ADDRESS_MS = 1_000;

export class HostUpdates {
  #clock: Clock;
  #nodeChanged = new Emitter<void>();
  #executor: Pick<Executor, "setManagers">;
  #remotes: Remotes;
  #configure: CoalescingRunner<Node>;
  #keys: CoalescingRunner<EncryptionKey[]>;
  #wireguard: CoalescingRunner<{ hosts: WireguardHosts | undefined }>;
  #wireguardTold: { readonly hosts: WireguardHosts | undefined } | undefined;
  #node: Node | undefined;
  #lamportTimes = new Set<bigint>();
  #hosts = "";

  constructor(options: { executor: Executor; remotes: Remotes; clock: Clock; log: Logger }) {
    const { executor, remotes, clock, log } = options;
    this.#clock = clock;
    this.#executor = executor;
    this.#remotes = remotes;
    this.#configure = new CoalescingRunner(
      "configuring this host for its node",
      (n) => executor.configure(n),
      clock,
      log,
    );
    const setHosts = async ({ hosts }: { hosts: WireguardHosts | undefined }) => executor.setWireguardHosts?.(hosts);
    this.#wireguard = new CoalescingRunner("setting the hosts' keys for WireGuard", setHosts, clock, log);
    this.#keys = new CoalescingRunner("setting the network keys", (k) => executor.setNetworkKeys(k), clock, log);
  }

  /** The node object of the last message. */
  get node(): Node | undefined {
    return this.#node;
  }

  apply(message: SessionMessage): void {
    this.#applyManagers(message);
    // Keys before the node: its ingress network can then join gossip at once.
    const { wireguard } = message;
    if (!this.#wireguardTold || !sameHosts(this.#wireguardTold.hosts, wireguard)) {
      this.#wireguardTold = { hosts: wireguard };
      this.#wireguard.set({ hosts: wireguard });
    }
    const keys = message.networkBootstrapKeys;
    if (keys.some((key) => !this.#lamportTimes.has(key.lamportTime))) {
      this.#lamportTimes = new Set(keys.map((key) => key.lamportTime));
      this.#keys.set(keys);
    }
    const { node } = message;
    if (!node) return;
    const changed = !this.#node || !equals(NodeSchema, stable(node), stable(this.#node));
    this.#node = node;
    if (!changed) return;
    this.#configure.set(node);
    this.#nodeChanged.emit();
  }

  /** For a node that has just registered: resolves when its host has the swarm's own networks, or has failed to make them. */
  async configured(): Promise<void> {
    const lacksAddress = () => !this.#node?.attachments.length;
    await sleepWhile(this.#clock, INGRESS_ADDRESS_MS, lacksAddress, (changed) => this.#nodeChanged.on(changed));
    await this.#configure.tried();
  }

  close(): void {
    this.#configure.close();
    this.#keys.close();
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

/** A node without what this host does not act on. */
function stable(node: Node): Node {
  return { ...node, meta: undefined, status: undefined };
}
