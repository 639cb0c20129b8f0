/** Creates and removes sandboxes, and connects them to networks and disconnects them. */
import { coalesce } from "../../base/async.ts";
import { createTickQueue } from "../../base/yield.ts";
import { forbidden, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { hasKernelFeature } from "../../kernel/feature.ts";
import type { Core } from "../core.ts";
import { flushTranslated, flushUntranslated } from "../datapath/udp-conntrack.ts";
import { type HostPorts, publishingOf } from "../datapath/host-ports.ts";
import { attachedTo, gatewayOf, egressRoute } from "../plan/inputs.ts";
import {
  type EndpointState,
  type NetworkState,
  overlayKey,
  type SandboxKind,
  type SandboxState,
  sandboxKey,
  type NamespaceKey,
} from "../state.ts";
import type { Endpoint, EndpointRequest, PublishedPort, SandboxRequest } from "../types.ts";
import { Endpoints } from "./endpoints.ts";

/** Hooks into the endpoint lifecycle, used by gossip and DNS. */
export interface EndpointHooks {
  /** Throws if the sandbox must not join the network. */
  admit(sandbox: SandboxState, network: NetworkState): void;
  /** Creates the overlay's namespace, which must exist before the veth pair to the sandbox. */
  prepareOverlay(network: NetworkState): Promise<void>;
  /** Called when the endpoint is in the state, but not yet in the kernel. */
  joining(sandbox: SandboxState): Promise<void>;
  gatewayBridge(): Promise<NetworkState>;
  /** Called when the endpoint is attached and exists in the kernel. */
  joined(sandbox: SandboxState, endpoint: EndpointState): Promise<void>;
  /** Called before the endpoint is removed, so that it can be withdrawn. */
  leaving(sandbox: SandboxState, endpoint: EndpointState): void;
  /** Called after the endpoint was removed. */
  left(sandbox: SandboxState, endpoint: EndpointState): void;
  sandboxGone(sandbox: SandboxState): Promise<void>;
}

export class Sandboxes {
  readonly #core: Core;
  readonly #turn = createTickQueue();
  /** Flushes are coalesced, because each one walks the machine's whole conntrack table. */
  readonly #flushConntrack = coalesce<EndpointState>((endpoints) => flushTranslated(this.#core, endpoints));
  readonly #ports: HostPorts;
  readonly #hooks: EndpointHooks;
  readonly #endpoints: Endpoints;

  constructor(core: Core, ports: HostPorts, hooks: EndpointHooks) {
    this.#core = core;
    this.#endpoints = new Endpoints(core);
    this.#ports = ports;
    this.#hooks = hooks;
  }

  get(id: string): SandboxState {
    const sandbox = this.#core.sandboxes.get(id);
    if (!sandbox) throw notFound(`sandbox ${id} not found`);
    return sandbox;
  }

  /**
   * Runs a change under the sandbox's lock. It yields to the event loop first, because hundreds of containers may start
   * or stop concurrently, and heartbeats share this thread.
   */
  #change<T>(id: string, job: () => Promise<T>): Promise<T> {
    return this.#core.locks.run(sandboxKey(id), () => this.#turn().then(job));
  }

  /**
   * Creates a sandbox. Its namespace is pinned (bind-mounted) under the name `file`, which is undefined in host mode.
   */
  async create(
    { policy, ...request }: SandboxRequest,
    kind: SandboxKind,
    file: string | undefined,
  ): Promise<SandboxState> {
    const core = this.#core;
    return this.#change(request.id, async () => {
      if (core.sandboxes.has(request.id)) throw forbidden(`sandbox ${request.id} already exists`);
      const sandbox: SandboxState = {
        id: request.id,
        kind,
        request,
        activity: "inactive",
        endpoints: [],
        ports: [],
        ...(kind === "container" && hasKernelFeature("ipv6") && { keepsLoopback6: true }),
        ...(policy && { policy }),
      };
      if (file !== undefined) {
        // A pin of that name without a sandbox is a leftover.
        core.namespaces.unpin(file);
        core.namespaces.ensure(sandboxKey(request.id), file);
        sandbox.path = core.namespaces.pathOf(file);
      }
      core.sandboxes.set(sandbox.id, sandbox);
      try {
        if (sandbox.path) await core.settle([sandboxKey(sandbox.id)]);
        core.store.saveSandbox(sandbox);
      } catch (error) {
        core.sandboxes.delete(sandbox.id);
        if (file !== undefined) core.namespaces.destroy(sandboxKey(sandbox.id), file);
        throw error;
      }
      return sandbox;
    });
  }

  handOver(id: string): void {
    const sandbox = this.#core.sandboxes.get(id);
    if (!sandbox?.path || sandbox.handedOver) return;
    sandbox.handedOver = true;
    this.#core.store.saveSandbox(sandbox);
  }

  async remove(id: string): Promise<void> {
    const core = this.#core;
    await this.#change(id, async () => {
      const sandbox = core.sandboxes.get(id);
      if (!sandbox) return;
      for (const endpoint of sandbox.endpoints) this.#hooks.leaving(sandbox, endpoint);
      await this.#hooks.sandboxGone(sandbox);
      const endpoints = sandbox.endpoints.splice(0);
      core.sandboxes.delete(id);
      // The mesh's ports are DNATed to the address of ingress_sbox, and its successor may get another one.
      const unpublished = this.#unpublish(sandbox) || sandbox.kind === "ingress";
      core.store.deleteSandbox(id);
      // After the last process exits, the kernel destroys the namespace and both ends of each veth in the background.
      // Links that remain after a grace period are deleted.
      using _left = core.leaveToKernel(
        endpoints.flatMap((endpoint) => this.#outer(endpoint).map((key) => ({ key, name: endpoint.outerName }))),
      );
      try {
        if (unpublished) {
          await core.settle(["host"], "tables");
          await this.#flushConntrack(endpoints);
          // All callers that waited for the same table update resume together, so yield.
          await this.#turn();
        }
      } finally {
        for (const endpoint of endpoints) this.#endpoints.release(endpoint);
      }
      const file = sandbox.path?.split("/").at(-1);
      if (file) core.namespaces.destroy(sandboxKey(id), file);
      for (const endpoint of endpoints) {
        this.#hooks.left(sandbox, endpoint);
        this.#emit("disconnect", sandbox, endpoint);
      }
    });
  }

  async connect(id: string, request: EndpointRequest): Promise<EndpointState> {
    const core = this.#core;
    return this.#change(id, async () => {
      const sandbox = this.get(id);
      const network = core.networks.get(request.networkId);
      if (!network) throw notFound(`network ${request.networkId} not found`);
      const { spec } = network;
      if (sandbox.endpoints.some((endpoint) => endpoint.networkId === spec.id)) {
        throw forbidden(`${request.name} is already attached to network ${spec.name}`);
      }
      if (attachedTo(core.world, spec.id).some(({ endpoint }) => endpoint.name === request.name)) {
        throw forbidden(`endpoint with name ${request.name} already exists in network ${spec.name}`);
      }
      this.#hooks.admit(sandbox, network);
      return this.#attach(sandbox, network, request);
    });
  }

  async disconnect(id: string, networkId: string): Promise<void> {
    const core = this.#core;
    await this.#change(id, async () => {
      const sandbox = this.get(id);
      const endpoint = sandbox.endpoints.find((e) => e.networkId === networkId);
      if (!endpoint) {
        const name = core.networks.get(networkId)?.spec.name ?? networkId;
        throw notFound(`container ${id} is not connected to network ${name}`);
      }
      const rest = sandbox.endpoints.filter((e) => e !== endpoint);
      const gateway = rest.find((e) => e.role === "gateway");
      const needs = this.#needsGateway({ ...sandbox, endpoints: rest });
      if (needs && !gateway) {
        const added = await this.#addGateway(sandbox);
        try {
          await this.#settle(sandbox, [added]);
        } catch (error) {
          core.log.error("failed to connect a container to the gateway bridge", {
            sandbox: id,
            error: messageOf(error),
          });
        }
      }
      await this.#detach(sandbox, gateway && !needs ? [endpoint, gateway] : [endpoint]);
    });
  }

  /**
   * Disconnects from a network that is being removed. The sandbox keeps its default route, which its open connections
   * use.
   */
  async evict(id: string, networkId: string): Promise<void> {
    await this.#change(id, async () => {
      const sandbox = this.#core.sandboxes.get(id);
      const endpoint = sandbox?.endpoints.find((e) => e.networkId === networkId);
      if (sandbox && endpoint) await this.#detach(sandbox, [endpoint]);
    });
  }

  /** Connects to a network, and to the gateway bridge if needed, in one kernel update. */
  async #attach(sandbox: SandboxState, network: NetworkState, request: EndpointRequest): Promise<EndpointState> {
    const core = this.#core;
    const role = sandbox.kind === "container" ? "user" : "lb";
    const endpoint = this.#endpoints.make(sandbox, network, request, role);
    const added = [endpoint];
    const published = sandbox.ports.length > 0;
    try {
      if (network.spec.driver === "overlay") await this.#hooks.prepareOverlay(network);
      this.#yieldName(sandbox, endpoint, network);
      sandbox.endpoints.push(endpoint);
      const gateway = sandbox.endpoints.find((e) => e.role === "gateway");
      const needs = this.#needsGateway(sandbox);
      if (needs && !gateway) added.push(await this.#addGateway(sandbox));
      if (role === "user" && !published) this.#publish(sandbox, endpoint);
      await this.#hooks.joining(sandbox);
      // Create this interface before the gateway's. Programs list interfaces in the order of their creation, and
      // advertise the first address to their peers.
      if (added.length > 1) await core.settle(this.#outer(endpoint), "change");
      await this.#settle(sandbox, added);
      if (!published) await flushUntranslated(core, udpPorts(sandbox.ports));
      core.store.saveSandbox(sandbox);
      for (const addedEndpoint of added) await this.#hooks.joined(sandbox, addedEndpoint);
      if (gateway && !needs) await this.#detach(sandbox, [gateway]);
    } catch (error) {
      await this.#detach(sandbox, added).catch((again) =>
        core.log.error("failed to roll back a failed network connect", {
          sandbox: sandbox.id,
          error: messageOf(again),
        }),
      );
      throw error;
    }
    this.#emit("connect", sandbox, endpoint);
    return endpoint;
  }

  async #detach(sandbox: SandboxState, endpoints: readonly EndpointState[]): Promise<void> {
    const core = this.#core;
    for (const endpoint of endpoints) this.#hooks.leaving(sandbox, endpoint);
    const { rtnl } = sandbox.path ? core.namespaces.get(sandboxKey(sandbox.id)) : { rtnl: undefined };
    sandbox.endpoints = sandbox.endpoints.filter((endpoint) => !endpoints.includes(endpoint));
    try {
      for (const endpoint of endpoints) {
        // Devices without an outer end (macvlan) are in no remaining plan, so delete them here.
        const link = endpoint.outerName === "" && endpoint.ifName ? rtnl?.link(endpoint.ifName) : undefined;
        if (link) await rtnl?.delLink(link.index);
      }
      const unpublished = !egressRoute(core.world, sandbox) && this.#unpublish(sandbox);
      await this.#settle(sandbox, endpoints);
      if (unpublished) await this.#flushConntrack(endpoints);
    } finally {
      for (const endpoint of endpoints) this.#endpoints.release(endpoint);
    }
    if (core.sandboxes.has(sandbox.id)) core.store.saveSandbox(sandbox);
    for (const endpoint of endpoints) {
      this.#hooks.left(sandbox, endpoint);
      this.#emit("disconnect", sandbox, endpoint);
    }
  }

  /** Whether a sandbox on overlays needs the gateway bridge for external connectivity. */
  #needsGateway(sandbox: SandboxState): boolean {
    const core = this.#core;
    const others = sandbox.endpoints.filter((endpoint) => endpoint.role !== "gateway");
    return (
      sandbox.kind !== "lb" &&
      !egressRoute(core.world, { ...sandbox, endpoints: others }) &&
      others.some(({ networkId }) => {
        const spec = core.networks.get(networkId)?.spec;
        return spec?.driver === "overlay" && !spec.internal;
      })
    );
  }

  /** Adds the endpoint on the gateway bridge to the state. */
  async #addGateway(sandbox: SandboxState): Promise<EndpointState> {
    const network = await this.#hooks.gatewayBridge();
    const name = `gateway_${sandbox.kind === "ingress" ? sandbox.id : sandbox.id.slice(0, 12)}`;
    const endpoint = this.#endpoints.make(
      sandbox,
      network,
      { networkId: network.spec.id, name, aliases: [] },
      "gateway",
    );
    sandbox.endpoints.push(endpoint);
    return endpoint;
  }

  /** Publishes the sandbox's ports as soon as it can be reached from the host. */
  #publish(sandbox: SandboxState, endpoint: EndpointState): void {
    if (sandbox.ports.length > 0 || sandbox.request.ports.length === 0) return;
    const out = egressRoute(this.#core.world, sandbox);
    const network = out && this.#core.networks.get(out.endpoint.networkId);
    if (!out || !network || network.spec.driver !== "bridge") return;
    this.#core.require("ports");
    try {
      sandbox.ports = this.#ports.take(sandbox.id, sandbox.request.ports, publishingOf(network.spec));
    } catch (error) {
      throw new SkeinError(
        "internal",
        `driver failed programming external connectivity on endpoint ${endpoint.name} (${endpoint.id}): ${messageOf(error)}`,
      );
    }
  }

  /** Releases the sandbox's ports. Returns false if it had none. */
  #unpublish(sandbox: SandboxState): boolean {
    if (sandbox.ports.length === 0) return false;
    this.#ports.release([sandbox.id]);
    sandbox.ports = [];
    return true;
  }

  /** Keeps the gateway interface last: until the container runs, it is renamed to free its name for a later network. */
  #yieldName(sandbox: SandboxState, endpoint: EndpointState, network: NetworkState): void {
    const gateway = sandbox.endpoints.find((e) => e.role === "gateway");
    // A name that was asked for, such as https0, stays with its endpoint.
    if (
      !gateway ||
      !/^eth\d+$/.test(endpoint.ifName) ||
      sandbox.activity !== "inactive" ||
      network.spec.driver === "bridge"
    )
      return;
    const { rtnl, plans } = this.#core.namespaces.get(sandboxKey(sandbox.id));
    const link = rtnl.link(gateway.ifName);
    if (!link) return;
    const freed = gateway.ifName;
    const last = endpoint.ifName;
    plans.alter();
    // Kernels before 6.2 can rename only links that are down. The following reconciliation restores the routes.
    rtnl.setLink(link.index, { up: false });
    rtnl.setLink(link.index, { name: last });
    gateway.ifName = last;
    endpoint.ifName = freed;
  }

  #outer(endpoint: EndpointState): NamespaceKey[] {
    const driver = this.#core.networks.get(endpoint.networkId)?.spec.driver;
    if (driver === "bridge") return ["host"];
    return driver === "overlay" ? [overlayKey(endpoint.networkId)] : [];
  }

  async #settle(sandbox: SandboxState, endpoints: readonly EndpointState[]): Promise<void> {
    const keys: NamespaceKey[] = endpoints.flatMap((endpoint) => this.#outer(endpoint));
    if (sandbox.request.ports.length > 0) keys.push("host");
    if (sandbox.path) keys.push(sandboxKey(sandbox.id));
    await this.#core.settle(keys, "change");
  }

  #emit(kind: "connect" | "disconnect", sandbox: SandboxState, endpoint: EndpointState): void {
    const network = this.#core.networks.get(endpoint.networkId)?.spec;
    if (!network || sandbox.kind !== "container" || endpoint.role !== "user") return;
    this.#core.events.emit({ kind, network, containerId: sandbox.id });
  }

  /** Converts an endpoint to its public form. */
  shown(sandbox: SandboxState, endpoint: EndpointState): Endpoint {
    const network = this.#core.networks.get(endpoint.networkId);
    const routed = network && network.spec.driver !== "overlay" && !network.spec.internal;
    return {
      id: endpoint.id,
      networkId: endpoint.networkId,
      sandboxId: sandbox.id,
      name: endpoint.name,
      aliases: endpoint.aliases,
      ifName: endpoint.ifName,
      mac: endpoint.mac,
      ipv4: endpoint.ipv4,
      ipv6: endpoint.ipv6,
      gateway: routed && endpoint.ipv4 ? gatewayOf(network, 4) : "",
      gateway6: routed && endpoint.ipv6 ? gatewayOf(network, 6) : "",
    };
  }
}

const udpPorts = (ports: readonly PublishedPort[]): ReadonlySet<number> =>
  new Set(ports.flatMap(({ protocol, hostPort }) => (protocol === "udp" && hostPort !== 0 ? [hostPort] : [])));
