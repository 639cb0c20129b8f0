/**
 * Manages DNS per sandbox: which sandboxes get an embedded server, its records and upstreams, and the contents of
 * /etc/hosts and /etc/resolv.conf.
 */
import { isDeepStrictEqual } from "node:util";
import { contains, parseCidr, parseIp, plainIp } from "../../base/net/address.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import type { Core } from "../core.ts";
import type { Participant } from "../discovery/records.ts";
import { gatewayOf } from "../plan/inputs.ts";
import { hasEgressRules, sandboxSubject } from "../policy/members.ts";
import { lookup } from "./resolver/lookup.ts";
import { startResolver } from "./resolver/resolver.ts";
import { RESOLVER_ADDRESS } from "./resolver/nft-redirect.ts";
import type { Forward, NameNetwork, Resolver, ResolverStats, Upstream } from "./resolver/types.ts";
import { A } from "./resolver/wire.ts";
import { type SandboxState, sandboxKey } from "../state.ts";
import { effectiveDns, hostsFile, isLoopback, resolvConf } from "./files.ts";
import { type HostDns, hostServers, readHostDns } from "./host-dns.ts";
import { inSearchOrder } from "./search-order.ts";
import { DnsRecords, type ServicePort } from "./records.ts";

/**
 * Returns the namespaces from which a `--dns` server is queried. A loopback address is tried in the container, then on
 * the host.
 */
function placesOf(address: string): Upstream["from"][] {
  // Inside the sandbox, the resolver would query itself.
  if (address === RESOLVER_ADDRESS) return ["host"];
  return isLoopback(address) ? ["sandbox", "host"] : ["sandbox"];
}

const sumOf = (a: ResolverStats, b: ResolverStats): ResolverStats => ({
  queries: a.queries + b.queries,
  forwarded: a.forwarded + b.forwarded,
  failed: a.failed + b.failed,
  pending: a.pending + b.pending,
});

export class SandboxDns {
  /** Wraps each forwarded query. `isTrusted`: the container cannot forge the response. */
  intercept: (
    sandbox: SandboxState,
    query: Buffer,
    isTrusted: boolean,
    upstream: () => Promise<Buffer>,
  ) => Promise<Buffer> = (_sandbox, _query, _isTrusted, upstream) => upstream();
  readonly #core: Core;
  readonly #participants: (networkId: string) => readonly Participant[];
  readonly #networks = new Map<string, DnsRecords>();
  /** Networks whose DNS records are up to date. The others are updated on the next query. */
  readonly #current = new Set<string>();
  /** By service; rebuilt on demand. */
  #ports: Map<string, readonly ServicePort[]> | undefined;
  readonly #resolvers = new Map<string, Resolver>();
  /** The host's DNS servers at the last check. */
  #host: HostDns;
  /** The accumulated counters of closed resolvers. */
  #before: ResolverStats = { queries: 0, forwarded: 0, failed: 0, pending: 0 };

  constructor(core: Core, participants: (networkId: string) => readonly Participant[]) {
    this.#core = core;
    this.#participants = participants;
    this.#host = this.#hostDns();
  }

  /** Published ports are announced on the ingress network, but affect the SRV records of all networks. */
  changed(networkId: string): void {
    const spec = this.#core.networks.get(networkId)?.spec;
    this.#current.delete(networkId);
    if (!spec) this.#networks.delete(networkId);
    if (!spec || spec.ingress) this.#ports = undefined;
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

  network(networkId: string): NameNetwork | undefined {
    const spec = this.#core.networks.get(networkId)?.spec;
    if (!spec) return undefined;
    const names = this.#networks.get(networkId) ?? new DnsRecords(spec, (id) => this.#portsOf(id));
    if (this.#current.has(networkId)) return names;
    this.#networks.set(networkId, names.follow(this.#participants(networkId)));
    this.#current.add(networkId);
    return names;
  }

  /** Returns a service's published ports, which are announced only on the ingress network. */
  #portsOf(serviceId: string): readonly ServicePort[] {
    this.#ports ??= new Map(
      [...this.#core.networks.values()]
        .flatMap(({ spec }) => (spec.ingress ? this.#participants(spec.id) : []))
        .flatMap(({ service }) => (service ? [[service.id, service.ingressPorts] as const] : [])),
    );
    return this.#ports.get(serviceId) ?? [];
  }

  /** Starts the sandbox's resolver if it needs one and has none. */
  async ensure(sandbox: SandboxState): Promise<void> {
    const core = this.#core;
    if (!this.wants(sandbox)) return;
    const running = this.#resolvers.get(sandbox.id);
    if (running) {
      running.setUpstreams(this.#upstreams(sandbox));
      return;
    }
    const { ns } = core.namespaces.get(sandboxKey(sandbox.id));
    if (!ns) return;
    const { options } = effectiveDns(sandbox.request.dns, this.#hostDns().real);
    const ndots = Number(options.find((option) => option.startsWith("ndots:"))?.slice("ndots:".length) ?? 0);
    const resolver = await startResolver({
      ns,
      view: { networks: () => this.#view(sandbox.id) },
      upstreams: this.#upstreams(sandbox),
      intercept: (query, upstream) => this.intercept(sandbox, query, this.#isTrusted(sandbox), upstream),
      ports: sandbox.resolver,
      log: core.log.with({ sandbox: sandbox.id.slice(0, 12) }),
      clock: core.clock,
      ...(ndots > 0 ? { ndots } : {}),
    });
    sandbox.resolver = resolver.ports;
    this.#resolvers.set(sandbox.id, resolver);
  }

  /** Returns the networks that a sandbox resolves names on, in search order. */
  #view(sandboxId: string): NameNetwork[] {
    const core = this.#core;
    const seen = (core.sandboxes.get(sandboxId)?.endpoints ?? []).filter(({ networkId, role }) => {
      const spec = core.networks.get(networkId)?.spec;
      return role === "user" && spec !== undefined && spec.name !== "bridge" && !spec.ingress;
    });
    return inSearchOrder(seen, core.networks).flatMap(({ networkId, links }) => {
      const network = this.network(networkId);
      if (!network || !links) return network ?? [];
      return { ...network, alias: (asked: string) => links.findLast(({ alias }) => alias === asked)?.name };
    });
  }

  /**
   * Resolves a name to IPv4 addresses as the sandbox's resolver would. Returns undefined if it would forward the query.
   */
  lookup(sandboxId: string, name: string): readonly string[] | undefined {
    const asked = name.toLowerCase().replace(/\.$/, "");
    return lookup(asked, A, { networks: () => this.#view(sandboxId) })?.ipv4;
  }

  /**
   * Returns the upstreams for unknown names. The host's servers are queried from the host, regardless of the
   * container's routes. Servers configured for the container are queried from inside it. A sandbox without external
   * connectivity gets none.
   */
  #upstreams(sandbox: SandboxState): Upstream[] {
    const core = this.#core;
    const inside = sandbox.endpoints.every(({ networkId }) => core.networks.get(networkId)?.spec.internal);
    const own = sandbox.request.dns.servers;
    if (inside && own.length === 0) return [];
    if (own.length > 0)
      return own.flatMap((address) => this.#placesFor(sandbox, address).map((from) => ({ address, from })));
    return hostServers(this.#hostDns()).map((address) => ({ address, from: "host" }));
  }

  /** Egress rules learn addresses from responses, so such a sandbox's queries leave from the host where they can. */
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

  /** Queries the sandbox's upstreams; undefined if the container could forge their responses. */
  trustedForwarder(sandbox: SandboxState): Forward | undefined {
    return this.#isTrusted(sandbox) ? this.#resolvers.get(sandbox.id)?.forward : undefined;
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
      this.#resolvers.get(sandbox.id)?.setUpstreams(this.#upstreams(sandbox));
      if (sandbox.kind !== "container") continue;
      const [from, to] = [this.#resolvConf(sandbox, before), this.#resolvConf(sandbox, now)];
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
    const shown = endpoints.filter(({ networkId, role }) => role === "user" && !networks.get(networkId)?.spec.ingress);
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
          : [bridge ? gatewayOf(bridge, 4) : ""],
      }),
      resolvConf: this.#resolvConf(sandbox, this.#hostDns()),
    };
  }

  /** Returns the query counters since the daemon started. */
  stats(): ResolverStats {
    return [...this.#resolvers.values()].reduce((sum, resolver) => sumOf(sum, resolver.stats()), this.#before);
  }

  resolver(sandboxId: string): Resolver | undefined {
    return this.#resolvers.get(sandboxId);
  }

  async stop(sandboxId: string): Promise<void> {
    const resolver = this.#resolvers.get(sandboxId);
    this.#resolvers.delete(sandboxId);
    if (resolver) this.#before = { ...sumOf(this.#before, resolver.stats()), pending: 0 };
    await resolver?.[Symbol.asyncDispose]();
  }

  async close(): Promise<void> {
    for (const id of [...this.#resolvers.keys()]) await this.stop(id);
  }
}
