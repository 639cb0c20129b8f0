/**
 * Manages DNS per sandbox: which sandboxes get an embedded server, its records and upstreams, and the contents of
 * /etc/hosts and /etc/resolv.conf. The daemon binds and holds the sockets; the resolver process (`process/`) reads
 * them.
 */
import { resolve } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { messageOf } from "../../base/errors.ts";
import { contains, isLoopback, parseCidr, parseIp, plainIp } from "../../base/net/address.ts";
import { type StackChange, type StackTable, withStackChanges } from "../../base/net/stack-names.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import { hasKernelFeature } from "../../kernel/feature.ts";
import type { Core } from "../core.ts";
import type { GossipCluster } from "../discovery/cluster.ts";
import { hasNames } from "../discovery/participants.ts";
import { gatewayOf } from "../plan/inputs.ts";
import { hasEgressRules, sandboxSubject } from "../policy/members.ts";
import { DnsForwarder } from "./resolver/forwarder.ts";
import { closeSockets, openSockets } from "./resolver/resolver.ts";
import { RESOLVER_ADDRESS } from "./resolver/nft-redirect.ts";
import type { Forward, NameView, ResolverSockets, ResolverStats, Upstream } from "./resolver/types.ts";
import { queryUpstream } from "./resolver/upstream.ts";
import { type ResolverPorts, type SandboxState, sandboxKey } from "../state.ts";
import { effectiveDns, hostsFile, requestedLoopback6, resolvConf } from "./files.ts";
import { type HostDns, hostServers, readHostDns } from "./host-dns.ts";
import type { OwnStack } from "./own-stack.ts";
import { inSearchOrder } from "./search-order.ts";
import { InheritedRecords } from "./inherited-records.ts";
import type { DesiredDns, ServedNetwork, ServedSandbox } from "./process/feed.ts";
import { ResolverProcesses } from "./process/processes.ts";
import type { LookupBatch, NameRules, SandboxConfig } from "./process/protocol.ts";
import { DnsRecords, nameView, type SeenNetwork } from "./records.ts";

/**
 * Returns the namespaces from which a `--dns` server is queried. A loopback address is tried in the container, then on
 * the host.
 */
function placesOf(address: string): Upstream["from"][] {
  // Inside the sandbox, the resolver would query itself.
  if (address === RESOLVER_ADDRESS) return ["host"];
  return isLoopback(address) ? ["sandbox", "host"] : ["sandbox"];
}

function stackOf({ policy, endpoints }: SandboxState): OwnStack | undefined {
  if (policy?.workload.kind !== "service" || policy.workload.stack === "") return undefined;
  const serviceId = endpoints.find(({ service }) => service)?.service?.id ?? "";
  return {
    name: policy.workload.stack,
    service: policy.workload.name,
    serviceId,
    services: policy.stackServices ?? [],
  };
}

const noServicePorts: DesiredDns["servicePorts"] = [];

/** Network policy's part in DNS. */
export interface DnsPolicy {
  /**
   * Returns the rules for a sandbox's lookups, or undefined if they are neither filtered nor recorded. `isTrusted`
   * means that the container cannot forge DNS responses.
   */
  rulesOf(sandbox: SandboxState, isTrusted: boolean): NameRules | undefined;
  /** The `learnedKey` of every address that the firewall admits. The list stays the same object until it changes. */
  readonly confirmed: readonly string[];
  /**
   * Handles the lookups that the resolver reports. It resolves when the firewall admits their addresses, and must not
   * reject.
   */
  learn(batch: LookupBatch): Promise<void>;
}

export interface DescribedResolver {
  readonly config: SandboxConfig;
  readonly view: NameView;
  /** The networks on which the sandbox resolves names, in search order. */
  readonly networks: readonly DnsRecords[];
}

export class SandboxDns {
  readonly #core: Core;
  readonly #cluster: GossipCluster;
  readonly #policy: DnsPolicy;
  readonly #processes: ResolverProcesses;
  readonly #inherited: InheritedRecords;
  readonly #served = new Map<string, ServedSandbox>();
  /**
   * A cache of the networks that served sandboxes see. A changed network is removed, and rebuilt by the next `publish`.
   */
  #networks = new Map<string, ServedNetwork>();
  /** A cache of each service's published ports, for SRV records. A change resets it to undefined. */
  #servicePorts: DesiredDns["servicePorts"] | undefined;
  /** During `restore`: the sockets of earlier resolvers, by sandbox. */
  readonly #offered = new Map<string, ResolverSockets[]>();
  /** The host's DNS servers at the last check. */
  #host: HostDns;
  #stacks: StackTable;

  constructor(core: Core, cluster: GossipCluster, policy: DnsPolicy) {
    const { clock, log, options } = core;
    this.#core = core;
    this.#cluster = cluster;
    this.#policy = policy;
    this.#host = this.#hostDns();
    this.#stacks = core.store.stacks();
    this.#processes = new ResolverProcesses({
      dir: resolve(options.resolverDir),
      clock,
      log,
      desired: () => this.#desired(),
      lookups: (batch) => policy.learn(batch),
    });
    this.#inherited = new InheritedRecords({
      clock,
      gossip: () => cluster.gossip,
      known: (networkId) => cluster.remoteRecords(networkId).filter(({ participant, peer }) => participant && peer),
      changed: (networkId) => void this.changed(networkId),
    });
  }

  /**
   * Takes over the sockets and records of the previous daemon's resolver. `serve` must call `ensure` for the sandboxes
   * that remain. The old resolver's state is left unchanged until `serve` has succeeded.
   */
  async restore(serve: () => Promise<void>): Promise<void> {
    try {
      for (const { sockets, remote } of await this.#processes.adopt()) {
        for (const [id, offered] of sockets) this.#offered.set(id, [...(this.#offered.get(id) ?? []), offered]);
        for (const [id, participants] of remote) if (this.#core.networks.has(id)) this.#inherited.set(id, participants);
      }
      await serve();
    } finally {
      for (const unused of [...this.#offered.values()].flat()) closeSockets(unused);
      this.#offered.clear();
    }
    this.#processes.resume();
  }

  /** Publishes a network's records. Resolves when the resolver has them, or is overdue. */
  changed(networkId: string): Promise<void> {
    const spec = this.#core.networks.get(networkId)?.spec;
    this.#networks.delete(networkId);
    // Published ports are announced on the ingress network, but affect the SRV records of all networks.
    if (!spec || spec.ingress) this.#servicePorts = undefined;
    this.publish();
    return this.#processes.ready();
  }

  /** See `NetworkController.updateStacks`. */
  updateStacks(changes: readonly StackChange[], isComplete: boolean): void {
    const before = this.#stacks;
    this.#stacks = withStackChanges(isComplete ? new Map() : before, changes);
    this.publish();
    for (const name of new Set([...changes.map(({ stack }) => stack), ...(isComplete ? before.keys() : [])])) {
      try {
        this.#core.store.saveStack(name, this.#stacks.get(name));
      } catch (error) {
        this.#core.log.warn("failed to store the names of a stack; a restart will need a manager for them", {
          stack: name,
          error: messageOf(error),
        });
      }
    }
  }

  /** Sends the current state to the resolver process. Call after `DnsPolicy.confirmed` has changed. */
  publish(): void {
    this.#processes.publish();
  }

  #desired(): DesiredDns {
    const networks = new Map<string, ServedNetwork>();
    for (const { config } of this.#served.values()) {
      for (const { id } of config.networks) {
        const network = networks.get(id) ?? this.#networks.get(id) ?? this.#network(id);
        if (network) networks.set(id, network);
      }
    }
    this.#networks = networks;
    if (networks.size > 0) this.#servicePorts ??= this.#listServicePorts();
    const servicePorts = this.#servicePorts ?? noServicePorts;
    return { sandboxes: this.#served, networks, stacks: this.#stacks, servicePorts, confirmed: this.#policy.confirmed };
  }

  #network(id: string): ServedNetwork | undefined {
    const spec = this.#core.networks.get(id)?.spec;
    return spec && { name: spec.name, participants: this.#inherited.added(id, this.#cluster.named(id)) };
  }

  #listServicePorts(): DesiredDns["servicePorts"] {
    const services = [...this.#core.networks.others()]
      .flatMap(({ spec }) => (spec.ingress ? this.#cluster.participants(spec.id) : []))
      .flatMap(({ service }) => (service ? [[service.id, service.ingressPorts] as const] : []));
    return [...new Map(services)];
  }

  /**
   * Whether a sandbox needs a resolver. A container that is only on the default bridge has none. One that is only on
   * ingress has a resolver that just forwards, as in Docker.
   */
  wants(sandbox: SandboxState): boolean {
    return (
      sandbox.kind === "container" &&
      sandbox.endpoints.some(({ networkId, role, ifName }) => {
        const spec = this.#core.networks.get(networkId)?.spec;
        return role === "user" && ifName !== "" && spec !== undefined && spec.name !== "bridge";
      })
    );
  }

  /** Opens the sandbox's sockets if it needs a resolver and has none, and publishes its configuration. */
  async ensure(sandbox: SandboxState): Promise<void> {
    if (!this.#served.has(sandbox.id)) {
      const ns = this.wants(sandbox) ? this.#core.namespaces.get(sandboxKey(sandbox.id)).ns : undefined;
      if (!ns) return;
      // Reuse inherited sockets only if they have the stored ports. If not, a version without a resolver process has
      // run in between, and has redirected the sandbox's queries elsewhere.
      const offered = this.#offered.get(sandbox.id) ?? [];
      const index = offered.findIndex(({ ports }) => isDeepStrictEqual(ports, sandbox.resolver));
      const sockets = (index >= 0 && offered.splice(index, 1)[0]) || openSockets(ns, sandbox.resolver);
      sandbox.resolver = sockets.ports;
      this.#served.set(sandbox.id, { sockets, namespace: ns.fd, config: this.#config(sandbox, sockets.ports) });
      this.publish();
    } else this.update(sandbox);
    await this.#processes.applied();
  }

  /** Publishes the configuration of a sandbox that has a resolver. */
  update(sandbox: SandboxState): void {
    const served = this.#served.get(sandbox.id);
    if (!served) return;
    const config = this.#config(sandbox, served.sockets.ports);
    if (isDeepStrictEqual(config, served.config)) return;
    this.#served.set(sandbox.id, { ...served, config });
    this.publish();
  }

  #config(sandbox: SandboxState, ports: ResolverPorts): SandboxConfig {
    const host = this.#hostDns();
    const { options } = effectiveDns(sandbox.request.dns, host.real);
    return {
      id: sandbox.id,
      ports,
      networks: this.#seenBy(sandbox),
      stack: stackOf(sandbox),
      subnets: sandbox.endpoints.flatMap(({ networkId }) => {
        const spec = this.#core.networks.get(networkId)?.spec;
        return spec?.driver === "overlay" ? spec.ipam.config.map(({ subnet }) => subnet) : [];
      }),
      upstreams: this.#upstreams(sandbox, host),
      ndots: Number(options.find((option) => option.startsWith("ndots:"))?.slice("ndots:".length) ?? 0),
      rules: this.#policy.rulesOf(sandbox, this.#isTrusted(sandbox)),
      pin: resolve(sandbox.path ?? ""),
      stateFile: resolve(this.#core.store.sandboxFile(sandbox.id)),
    };
  }

  /** Returns the networks that a sandbox resolves names on, in search order. */
  #seenBy({ endpoints }: SandboxState): SeenNetwork[] {
    const { networks } = this.#core;
    const seen = endpoints.filter(({ networkId, role }) => {
      const spec = networks.get(networkId)?.spec;
      return role === "user" && spec !== undefined && spec.name !== "bridge" && hasNames(spec);
    });
    return inSearchOrder(seen, networks).map(({ networkId, links }) => ({ id: networkId, links }));
  }

  /**
   * Returns the configuration and records of a sandbox's resolver. A trace uses them to resolve a name in the same way,
   * without the lookup being learned or recorded.
   */
  describe(sandboxId: string): DescribedResolver | undefined {
    const config = this.#served.get(sandboxId)?.config;
    if (!config) return undefined;
    const records = new Map<string, DnsRecords>();
    for (const { id } of config.networks) {
      const network = this.#network(id);
      if (network) records.set(id, new DnsRecords({ name: network.name, ingress: false }).follow(network.participants));
    }
    const view = nameView(
      () => config,
      (id) => records.get(id),
      (stack) => this.#stacks.get(stack),
    );
    return { config, view, networks: [...records.values()] };
  }

  /**
   * Returns the upstreams for unknown names. The host's servers are queried from the host, regardless of the
   * container's routes. Servers configured for the container are queried from inside it. A sandbox without external
   * connectivity gets none.
   */
  #upstreams(sandbox: SandboxState, host: HostDns): Upstream[] {
    const core = this.#core;
    const inside = sandbox.endpoints.every(({ networkId }) => core.networks.get(networkId)?.spec.internal);
    const own = sandbox.request.dns.servers;
    if (inside && own.length === 0) return [];
    if (own.length > 0)
      return own.flatMap((address) => this.#placesFor(sandbox, address).map((from) => ({ address, from })));
    return hostServers(host).map((address) => ({ address, from: "host" }));
  }

  /**
   * Like `placesOf`, but a sandbox with egress rules or in audit mode queries from the host where possible. Those rules
   * learn addresses from responses, which the container must not be able to forge.
   */
  #placesFor(sandbox: SandboxState, address: string): Upstream["from"][] {
    if (!hasEgressRules(sandbox) && !sandboxSubject(sandbox).policy.audit) return placesOf(address);
    const ip = parseIp(address);
    const isOnOverlay = sandbox.endpoints
      .flatMap(({ role, ipv4, ipv6 }) => (role === "user" ? [ipv4, ipv6] : []))
      .flatMap((cidr) => parseCidr(cidr)?.subnet ?? [])
      .some((subnet) => ip && contains(subnet, ip));
    const hasGateway = sandbox.endpoints.some(({ role }) => role === "gateway");
    return isOnOverlay || !hasGateway || isLoopback(address) ? placesOf(address) : ["host"];
  }

  #isTrusted(sandbox: SandboxState): boolean {
    return sandbox.request.dns.servers.every((address) => !this.#placesFor(sandbox, address).includes("sandbox"));
  }

  /**
   * Returns a function that queries the sandbox's upstreams, or undefined if the container could forge their responses.
   */
  trustedForwarder(sandbox: SandboxState): Forward | undefined {
    const { namespaces, log, clock } = this.#core;
    const served = this.#served.get(sandbox.id);
    const ns = namespaces.find(sandboxKey(sandbox.id))?.ns;
    if (!served || !ns || !this.#isTrusted(sandbox)) return undefined;
    const forwarder = new DnsForwarder(
      (upstream, query, transport, signal) => queryUpstream(upstream, query, transport, ns, signal),
      log,
      clock,
    );
    forwarder.setUpstreams(served.config.upstreams);
    return (query) => forwarder.forward(query, "udp");
  }

  #hostDns(): HostDns {
    return readHostDns(this.#core.options.resolvConf);
  }

  /** Checks whether the host's DNS servers changed, and updates the resolvers and containers that use them. */
  followHost(): void {
    const before = this.#host;
    const now = this.#hostDns();
    if (isDeepStrictEqual(before, now)) return;
    this.#host = now;
    for (const sandbox of this.#core.sandboxes.values()) {
      this.update(sandbox);
      if (sandbox.kind !== "container") continue;
      const from = this.#resolvConf(sandbox, before);
      const to = this.#resolvConf(sandbox, now);
      if (from !== to) this.#core.events.emit({ kind: "dns", containerId: sandbox.id, from, to });
    }
  }

  #resolvConf(sandbox: SandboxState, { own, real }: HostDns): string {
    const { endpoints, request } = sandbox;
    const devices = endpoints.some(({ ifName }) => ifName !== "");
    const kind = this.wants(sandbox) ? "embedded" : devices ? "direct" : "host";
    return resolvConf(kind, request.dns, kind === "host" ? own : real, {
      ipv4: endpoints.some(({ ipv4 }) => ipv4 !== ""),
      ipv6: endpoints.some(({ ipv6 }) => ipv6 !== ""),
    });
  }

  /** Returns the desired contents of /etc/hosts and /etc/resolv.conf. */
  files(sandbox: SandboxState): { hosts: string; resolvConf: string } {
    const { networks } = this.#core;
    const { request, endpoints } = sandbox;
    const shown = endpoints.filter(({ networkId, role }) => role === "user" && hasNames(networks.get(networkId)?.spec));
    const loopback6 = requestedLoopback6(request.sysctls);
    const wantsIpv6 = loopback6 ?? endpoints.some(({ ipv6 }) => ipv6 !== "");
    const bridge = networks.named("bridge")[0];
    return {
      hosts: hostsFile({
        base: request.mode === "host" ? readFileIfAny("/etc/hosts") : undefined,
        hostname: request.hostname,
        domainname: request.domainname,
        addresses: shown.flatMap(({ ipv4, ipv6 }) => [ipv4, ipv6].filter(Boolean).map(plainIp)),
        extraHosts: request.extraHosts,
        hostGateway: this.#core.options.hostGateway?.length
          ? this.#core.options.hostGateway
          : ([4, 6] as const).flatMap((family) => (bridge && gatewayOf(bridge, family)) || []),
        withoutIpv6: request.mode === "private" && !wantsIpv6 && (loopback6 === false || !hasKernelFeature("ipv6")),
        hasIpv4Localhost: !wantsIpv6 && sandbox.keepsLoopback6 === true,
      }),
      resolvConf: this.#resolvConf(sandbox, this.#hostDns()),
    };
  }

  /** Returns the query counters since the daemon started. They lag by up to two seconds. */
  stats(): ResolverStats {
    return this.#processes.stats();
  }

  /** Why the resolver process is not running although a sandbox needs it. */
  get problem(): string | undefined {
    return this.#processes.problem;
  }

  resolver(sandboxId: string): Pick<ResolverSockets, "ports"> | undefined {
    return this.#served.get(sandboxId)?.sockets;
  }

  /** Stops serving a sandbox. It waits for the resolver process, whose descriptors keep the namespace alive. */
  async stop(sandboxId: string): Promise<void> {
    const served = this.#served.get(sandboxId);
    if (!served) return;
    this.#served.delete(sandboxId);
    closeSockets(served.sockets);
    this.publish();
    await this.#processes.applied();
  }

  /** The first step of a shutdown. The resolver keeps serving, and queues its lookups for the next daemon. */
  detach(): Promise<void> {
    this.#inherited.close();
    return this.#processes.close();
  }

  /**
   * Closes the daemon's copies of the sockets. This must come last in a shutdown, because afterwards a sandbox's plan
   * would lack its DNS redirect table.
   */
  close(): void {
    for (const { sockets } of this.#served.values()) closeSockets(sockets);
    this.#served.clear();
  }
}
