/**
 * Manages the overlay networks on this host: namespace, gossip membership, and the sandbox that holds this node's load
 * balancer address. For the ingress network that sandbox is `ingress_sbox`, which is also connected to the host.
 */
import { KeyedMutex } from "../../base/async.ts";
import { sleepWhile } from "../../base/time/clock.ts";
import { messageOf, unavailable } from "../../base/errors.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import { encryptionOf, parseOverlay } from "../drivers/overlay.ts";
import { WIREGUARD_KEY } from "../plan/wireguard.ts";
import { attachedTo } from "../plan/inputs.ts";
import type { Sandboxes } from "../sandboxes/sandboxes.ts";
import {
  INGRESS_SANDBOX_ID,
  lbSandboxId,
  type NamespaceKey,
  type NetworkState,
  overlayKey,
  sandboxKey,
} from "../state.ts";
import type { NetworkSpec } from "../types.ts";
import type { NetworkLifecycle } from "./networks.ts";

/** How long a network waits for its VXLAN IDs (VNIs) to become free: three times a container's default stop timeout. */
const VNI_TIMEOUT_MS = 30_000;

const idsOf = (spec: NetworkSpec): number[] => parseOverlay(spec).subnets.map(({ vni }) => vni);

export const overlayPin = (networkId: string): string => `1-${networkId.slice(0, 10)}`;
const balancerPin = (network: NetworkState): string =>
  network.spec.ingress ? "ingress_sbox" : `lb_${network.spec.id.slice(0, 9)}`;
const balancerId = (network: NetworkState): string =>
  network.spec.ingress ? INGRESS_SANDBOX_ID : lbSandboxId(network.spec.name);

export class Overlays {
  readonly #core: Core;
  readonly #networks: NetworkLifecycle;
  readonly #sandboxes: Sandboxes;
  readonly #cluster: GossipCluster;
  /** Load balancer addresses that arrived before their network was created here. */
  #addresses: ReadonlyMap<string, string> = new Map();
  readonly #vanished = new Set<string>();
  /** A lock per network, held during its teardown so that `hold` waits for the teardown to finish. */
  readonly #leaving = new KeyedMutex();

  constructor(core: Core, networks: NetworkLifecycle, sandboxes: Sandboxes, cluster: GossipCluster) {
    this.#core = core;
    this.#networks = networks;
    this.#sandboxes = sandboxes;
    this.#cluster = cluster;
  }

  /**
   * Waits until the network's VNIs are free. The kernel allows one tunnel per VNI, and a removed network stays on this
   * host until its last container stops, by which time its VNI may have been reassigned. The ingress network does not
   * wait: its caller retries, and it would block other networks.
   */
  async awaitIds(spec: NetworkSpec): Promise<void> {
    const { clock, events, networks } = this.#core;
    if (networks.get(spec.id)) return;
    const wanted = new Set(idsOf(spec));
    const owner = () =>
      this.#overlays().find(
        (overlay) => overlay.spec.id !== spec.id && idsOf(overlay.spec).some((id) => wanted.has(id)),
      );
    if (!spec.ingress)
      await sleepWhile(
        clock,
        VNI_TIMEOUT_MS,
        () => owner() !== undefined,
        (changed) => events.on(changed),
      );
    const former = owner()?.spec;
    if (!former) return;
    throw unavailable(
      `network ${spec.name} has a VXLAN id of network ${former.name} (${former.id}), which containers on this host still use`,
    );
  }

  /**
   * A host has one `ingress_sbox` and one ingress veth, so an ingress network that the managers have replaced cannot
   * stay until its last task has stopped: it is removed before its successor is set up.
   */
  async replaceIngress({ id, name }: NetworkSpec): Promise<void> {
    const core = this.#core;
    const others = this.#overlays().filter(({ spec }) => spec.ingress && spec.id !== id);
    if (!this.#addresses.has(id)) {
      const current = others.find(({ spec }) => this.#addresses.has(spec.id));
      if (current) throw unavailable(`ingress network ${name} has been replaced by ${current.spec.name}`);
      return;
    }
    for (const old of others.filter(({ spec }) => !this.#addresses.has(spec.id))) {
      await this.#leaving.run(old.spec.id, async () => {
        if (core.networks.get(old.spec.id) !== old) return;
        for (const { sandbox, endpoint } of attachedTo(core.world, old.spec.id)) {
          if (endpoint.role === "user") await this.#sandboxes.evict(sandbox.id, old.spec.id);
        }
        this.#vanished.delete(old.spec.id);
        await this.#remove(old);
      });
    }
  }

  /** Creates the network's namespace and bridge. */
  async ensure(network: NetworkState): Promise<void> {
    const core = this.#core;
    const key = overlayKey(network.spec.id);
    const open = core.namespaces.find(key);
    // An open namespace is not enough: an earlier attempt may have failed, or may still be running.
    if (open?.plans.applied) return;
    if (!open) core.namespaces.ensure(key, overlayPin(network.spec.id));
    // Install the protection against plaintext before creating the tunnel.
    const before = { none: [], esp: ["host"], wireguard: ["host", WIREGUARD_KEY] } as const;
    await core.settle([...before[encryptionOf(network.spec)], key]);
  }

  /**
   * Joins the network's gossip, creates its bridge, and then creates its load balancer sandbox, whose peer record all
   * other nodes need.
   */
  async bringUp(network: NetworkState, lbAddress: string | undefined): Promise<void> {
    if (!this.#core.cluster) return;
    this.#cluster.join(network.spec.id);
    // Load the VXLAN filter before creating a tunnel.
    await this.#core.settle(["host"], "tables");
    await this.ensure(network);
    await this.#balancer(network, this.#addresses.get(network.spec.id) ?? lbAddress ?? network.lbAddress);
  }

  async bringUpAll(): Promise<void> {
    for (const network of this.#overlays()) {
      try {
        await this.bringUp(network, undefined);
      } catch (error) {
        // A network that this kernel cannot support must not block the others.
        this.#core.log.error("failed to bring up a network", { network: network.spec.name, error: messageOf(error) });
      }
    }
  }

  #overlays(): NetworkState[] {
    return [...this.#core.networks.others()].filter((n) => n.spec.driver === "overlay" && !n.spec.configOnly);
  }

  async #balancer(network: NetworkState, address: string | undefined): Promise<void> {
    const core = this.#core;
    if (!address) return;
    await core.locks.run(`balancer ${network.spec.id}`, async () => {
      const id = balancerId(network);
      const existing = core.sandboxes.get(id);
      const has = existing?.endpoints.find((endpoint) => endpoint.networkId === network.spec.id);
      if (has && (has.ipv4 === address || has.ipv4.split("/")[0] === address)) return;
      if (existing) await this.#sandboxes.remove(id);
      const isRemoved = () => core.networks.get(network.spec.id) !== network;
      if (network.lbAddress !== address && !isRemoved())
        await core.store.saveNetwork({ ...network, lbAddress: address });
      if (isRemoved()) return;
      network.lbAddress = address;
      await this.#sandboxes.create(
        {
          id,
          mode: "private",
          hostname: id,
          domainname: "",
          dns: { servers: [], search: [], options: [] },
          extraHosts: [],
          ports: [],
        },
        network.spec.ingress ? "ingress" : "lb",
        balancerPin(network),
      );
      await this.#sandboxes.connect(id, {
        networkId: network.spec.id,
        name: network.spec.ingress ? "ingress-endpoint" : `${network.spec.name}-endpoint`,
        aliases: [],
        ipv4: address,
      });
    });
  }

  async setLoadBalancers(addresses: ReadonlyMap<string, string>): Promise<void> {
    const core = this.#core;
    this.#addresses = new Map(addresses);
    this.#vanished.clear();
    if (!core.cluster) return;
    for (const network of this.#overlays()) {
      const { id } = network.spec;
      const address = addresses.get(id);
      if (address) {
        using _ = await this.hold(id);
        if (core.networks.get(id) === network) await this.#balancer(network, address);
      } else if (network.lbAddress !== undefined) {
        // A network that never had an address here is new, and its address is still to come.
        this.#vanished.add(id);
        await this.removeIfVanished(id);
      }
    }
  }

  /** Removes a network that the managers withdrew from this node, once its last container is gone. */
  async removeIfVanished(networkId: string): Promise<void> {
    const core = this.#core;
    if (!this.#vanished.has(networkId)) return;
    await this.#leaving.run(networkId, async () => {
      const network = core.networks.get(networkId);
      const isUsed = attachedTo(core.world, networkId).some(({ endpoint }) => endpoint.role === "user");
      if (!network || isUsed || this.#networks.isHeld(networkId)) return;
      if (this.#vanished.delete(networkId)) await this.#remove(network);
    });
  }

  /** Removes an unused network on request. */
  removeUnused(network: NetworkState): Promise<void> {
    const { id } = network.spec;
    return this.#leaving.run(id, async () => {
      if (this.#core.networks.get(id) !== network) return;
      this.#networks.checkRemovable(network, this.#networks.isHeld(id));
      await this.#remove(network);
    });
  }

  /** Blocks the network's removal until the result is disposed of; see `NetworkController.hold`. */
  async hold(networkId: string): Promise<Disposable> {
    const held = await this.#leaving.run(networkId, () => this.#networks.hold(networkId));
    return {
      [Symbol.dispose]: () => {
        held[Symbol.dispose]();
        this.removeIfVanished(networkId).catch((error) =>
          this.#core.log.error("failed to remove an unused network", {
            network: networkId,
            error: messageOf(error),
          }),
        );
      },
    };
  }

  async #remove(network: NetworkState): Promise<void> {
    const core = this.#core;
    const id = balancerId(network);
    // The sandbox is identified by name, so it may now belong to a replacement network (a new ingress).
    const mine = core.sandboxes.get(id)?.endpoints.some((endpoint) => endpoint.networkId === network.spec.id);
    if (mine) await this.#sandboxes.remove(id);
    this.#cluster.leave(network.spec.id);
    // Remove the IPsec keys first. The overlay's nftables table must outlive them, because it stops the kernel from
    // quoting decrypted packets in ICMP errors.
    if (encryptionOf(network.spec) === "esp") await core.settle(["host"]);
    await core.destroyOverlay(overlayKey(network.spec.id), overlayPin(network.spec.id));
    await this.#networks.remove(network);
    if (encryptionOf(network.spec) === "wireguard") await core.settle([WIREGUARD_KEY]);
  }

  /**
   * Called on leaving the swarm. Removes every overlay with its endpoints, and the endpoints on other swarm networks.
   */
  async tearDownAll(): Promise<void> {
    const core = this.#core;
    this.#addresses = new Map();
    for (const network of core.networks.values()) {
      if (network.spec.scope !== "swarm") continue;
      try {
        for (const { sandbox, endpoint } of attachedTo(core.world, network.spec.id)) {
          if (endpoint.role === "user") await this.#sandboxes.disconnect(sandbox.id, network.spec.id);
        }
        if (network.spec.driver !== "overlay") continue;
        await this.#leaving.run(network.spec.id, async () => {
          if (core.networks.get(network.spec.id) === network) await this.#remove(network);
        });
      } catch (error) {
        core.log.error("failed to remove a swarm network after leaving the swarm", {
          network: network.spec.name,
          error: messageOf(error),
        });
      }
    }
  }

  /**
   * Restores removed pins (the bind mounts that keep namespaces alive), and returns the repairs. With "all" it also
   * recreates vanished overlay namespaces, which is not safe while networks are being created or removed.
   */
  repin(which: "pins" | "all"): [NamespaceKey, string][] {
    const { cluster, namespaces, sandboxes } = this.#core;
    const done: NamespaceKey[] = [];
    if (namespaces.repin(WIREGUARD_KEY, WIREGUARD_KEY)) done.push(WIREGUARD_KEY);
    for (const { spec } of cluster ? this.#overlays() : []) {
      const key = overlayKey(spec.id);
      const pin = overlayPin(spec.id);
      if (namespaces.find(key) ? namespaces.repin(key, pin) : which === "all" && namespaces.ensure(key, pin)) {
        done.push(key);
      }
    }
    for (const sandbox of sandboxes.values()) {
      const file = sandbox.path?.split("/").at(-1);
      if (file && namespaces.repin(sandboxKey(sandbox.id), file)) done.push(sandboxKey(sandbox.id));
    }
    return done.map((key) => [key, "pin the namespace"]);
  }
}
