/**
 * Names in each sandbox: the embedded DNS (which sandboxes have one, what it sees, where it forwards to) and the files
 * that the container's programs read first.
 */
import { isDeepStrictEqual } from "node:util";
import { plainIp } from "../../base/net/address.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import type { Core } from "../core.ts";
import type { Participant } from "../discovery/records.ts";
import { gatewayOf } from "../plan/inputs.ts";
import { lookup } from "./resolver/lookup.ts";
import { startResolver } from "./resolver/resolver.ts";
import { RESOLVER_ADDRESS } from "./resolver/nft-redirect.ts";
import type { NameNetwork, Resolver, ResolverStats, Upstream } from "./resolver/types.ts";
import { A } from "./resolver/wire.ts";
import { type SandboxState, sandboxKey } from "../state.ts";
import { effectiveDns, hostsFile, isLoopback, resolvConf } from "./files.ts";
import { type HostDns, hostServers, readHostDns } from "./host-dns.ts";
import { inSearchOrder } from "./search-order.ts";
import { DnsRecords, type ServicePort } from "./records.ts";

/** Where a server of `--dns` is asked from. One on a loopback address is the container's own, or else the host's. */
function placesOf(address: string): Upstream["from"][] {
  // From inside, the resolver would ask itself.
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
  readonly #core: Core;
  readonly #participants: (networkId: string) => readonly Participant[];
  readonly #networks = new Map<string, DnsRecords>();
  /** Networks whose names are as their participants are; the others follow when somebody asks. */
  readonly #current = new Set<string>();
  /** By service; made anew when somebody asks. */
  #ports: Map<string, readonly ServicePort[]> | undefined;
  readonly #resolvers = new Map<string, Resolver>();
  /** The host's name servers as they were when last looked at. */
  #host: HostDns;
  /** Of resolvers that are gone. */
  #before: ResolverStats = { queries: 0, forwarded: 0, failed: 0, pending: 0 };

  constructor(core: Core, participants: (networkId: string) => readonly Participant[]) {
    this.#core = core;
    this.#participants = participants;
    this.#host = this.#hostDns();
  }

  /** What is published is told on the ingress network, and is part of the answers on all others. */
  changed(networkId: string): void {
    const spec = this.#core.networks.get(networkId)?.spec;
    this.#current.delete(networkId);
    if (!spec) this.#networks.delete(networkId);
    if (!spec || spec.ingress) this.#ports = undefined;
  }

  /**
   * Containers have a resolver, on the default bridge alone they have none: names do not resolve there. On ingress alone
   * it only forwards, as with Docker.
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

  /** What a service publishes: told on the ingress network only. */
  #portsOf(serviceId: string): readonly ServicePort[] {
    this.#ports ??= new Map(
      [...this.#core.networks.values()]
        .flatMap(({ spec }) => (spec.ingress ? this.#participants(spec.id) : []))
        .flatMap(({ service }) => (service ? [[service.id, service.ingressPorts] as const] : [])),
    );
    return this.#ports.get(serviceId) ?? [];
  }

  /** Starts the sandbox's resolver when it wants one and has none. */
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
      ports: sandbox.resolver,
      log: core.log.with({ sandbox: sandbox.id.slice(0, 12) }),
      clock: core.clock,
      ...(ndots > 0 ? { ndots } : {}),
    });
    sandbox.resolver = resolver.ports;
    this.#resolvers.set(sandbox.id, resolver);
  }

  /** The networks whose names a sandbox sees: in the order in which they are searched. */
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

  /** What the resolver of a sandbox says to a name, in IPv4; undefined for what it would ask others. */
  lookup(sandboxId: string, name: string): readonly string[] | undefined {
    const asked = name.toLowerCase().replace(/\.$/, "");
    return lookup(asked, A, { networks: () => this.#view(sandboxId) })?.ipv4;
  }

  /**
   * Where unknown names are asked for. The host's own servers are asked from the host, wherever the container's
   * routes lead; servers given for the container are asked from inside. Nobody, where there is no way out.
   */
  #upstreams(sandbox: SandboxState): Upstream[] {
    const core = this.#core;
    const inside = sandbox.endpoints.every(({ networkId }) => core.networks.get(networkId)?.spec.internal);
    const own = sandbox.request.dns.servers;
    if (inside && own.length === 0) return [];
    if (own.length > 0) return own.flatMap((address) => placesOf(address).map((from) => ({ address, from })));
    return hostServers(this.#hostDns()).map((address) => ({ address, from: "host" }));
  }

  #hostDns(): HostDns {
    return readHostDns(this.#core.options.resolvConf);
  }

  /** Looks whether the host has other name servers now, as after a change of networks, and tells whoever uses them. */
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

  /** Contents of /etc/hosts and /etc/resolv.conf as they should be now. */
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

  /** All questions since the start. */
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
