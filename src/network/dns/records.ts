/**
 * Derives a network's DNS records from its participants: containers, services, and SRV records for published ports. The
 * name index is updated incrementally, and records are built on demand.
 */
import { IncrementalIndex } from "../../base/collections/incremental-index.ts";
import { memoize, memoizeLast } from "../../base/collections/memo.ts";
import type { StackEntry } from "../../base/net/stack-names.ts";
import type { Participant } from "../discovery/records.ts";
import { type OwnStack, type StackScope, stackScope } from "./own-stack.ts";
import type { NameNetwork, NameRecord, NameView, SrvTarget } from "./resolver/types.ts";
import type { NameLink, ServiceBinding } from "../types.ts";

/** What DNS needs of a participant. */
export type DnsParticipant = Omit<Participant, "service" | "hostAddress"> & {
  readonly service: Pick<ServiceBinding, "id" | "name" | "vip" | "aliases"> | undefined;
};

/** A network on which a sandbox resolves names. */
export interface SeenNetwork {
  readonly id: string;
  readonly links?: readonly NameLink[] | undefined;
}

const visibleNetworks = (
  seen: readonly SeenNetwork[],
  recordsOf: (networkId: string) => NameNetwork | undefined,
): NameNetwork[] =>
  seen.flatMap(({ id, links }) => {
    const network = recordsOf(id);
    if (!network || !links) return network ?? [];
    return { ...network, alias: (asked: string) => links.findLast(({ alias }) => alias === asked)?.name };
  });

/** What decides the names that a sandbox sees. */
export interface NameScope {
  /** The networks on which the sandbox resolves names, in search order. */
  readonly networks: readonly SeenNetwork[];
  readonly stack?: OwnStack | undefined;
  /** The subnets of all its overlays, including those without names. */
  readonly subnets?: readonly string[] | undefined;
}

export const nameView = (
  scope: () => NameScope,
  recordsOf: (networkId: string) => NameNetwork | undefined,
  entriesOf: (stack: string) => readonly StackEntry[] | undefined,
): NameView => ({
  networks: () => visibleNetworks(scope().networks, recordsOf),
  stack() {
    const { stack, networks } = scope();
    return stack && stackScope(stack, entriesOf(stack.name), networks);
  },
  subnets: () => scope().subnets ?? [],
});

/**
 * The DNS records of one network. The lookups are properties, not methods, because a sandbox with link aliases uses a
 * shallow copy.
 */
export class DnsRecords implements NameNetwork {
  readonly name: string;
  readonly #isIngress: boolean;
  readonly #portsOf: (serviceId: string) => readonly ServicePort[];
  readonly #byName = new IncrementalIndex<DnsParticipant>((p) => claimsOf(p).map(({ name }) => name));
  /** This index is updated lazily, because reverse lookups are rare. */
  readonly #byAddress = new IncrementalIndex<DnsParticipant>((p) =>
    [...(p.draining ? [] : [p.address, p.address6]), p.service?.vip, p.vip6].flatMap((address) => address || []),
  );
  #participants: readonly DnsParticipant[] = [];

  constructor(
    network: { name: string; ingress: boolean },
    portsOf: (serviceId: string) => readonly ServicePort[] = () => [],
  ) {
    this.name = network.name;
    this.#isIngress = network.ingress;
    this.#portsOf = portsOf;
  }

  /** Sets the current participants. */
  follow(participants: readonly DnsParticipant[]): this {
    // The ingress network serves only the mesh, so its addresses are not in DNS.
    if (!this.#isIngress) this.#participants = participants;
    this.#byName.update(this.#participants);
    return this;
  }

  /**
   * Returns the participants that answer for a name. With a `stack`, only its tasks count. Starting tasks yield to
   * healthy ones, except in `tasks.<service>` for the service's own tasks, which may need each other to become healthy.
   */
  owners(name: string, stack?: StackScope): readonly DnsParticipant[] {
    const all = this.#byName.get(name);
    if (!all) return [];
    const owners = stack ? ownersIn(stack)(all) : all;
    const preferred = healthyFirst(owners);
    if (preferred === owners || !stack || !name.startsWith("tasks.")) return preferred;
    return owners.filter(({ starting, service }) => !starting || service?.name === stack.service);
  }

  readonly lookup = (name: string, stack?: StackScope): NameRecord | undefined => {
    const owners = this.owners(name, stack);
    return owners.length > 0 ? recordOf(owners, name) : undefined;
  };

  readonly reverse = (address: string): string | undefined => {
    this.#byAddress.update(this.#participants);
    const owners = this.#byAddress.get(address) ?? [];
    const owner = owners.find(({ local }) => local) ?? owners[0];
    if (!owner) return undefined;
    const isVip = address !== owner.address && address !== owner.address6;
    return `${isVip ? owner.service?.name : owner.name}.${this.name}`;
  };

  readonly srv = (name: string, stack?: StackScope): SrvTarget[] | undefined => {
    if (this.#isIngress) return undefined;
    return srvOf(name, this.name, (service) => this.owners(`tasks.${service}`, stack), this.#portsOf);
  };
}

/**
 * Returns the names and addresses that a participant adds to DNS. Container names and aliases resolve to their address,
 * `tasks.<service>` to every task, and `<service>` to its VIP, or to every task if it has none. A draining task has no
 * names, but its service keeps the VIP while any task is known.
 */
function claimsOf(p: DnsParticipant): { name: string; address: string }[] {
  const claims: { name: string; address: string }[] = [];
  const add = (name: string, address = "") => {
    if (name && address) claims.push({ name: name.toLowerCase(), address });
  };
  const serviceNames = p.service ? [p.service.name, ...p.service.aliases] : [];
  for (const vip of [p.service?.vip, p.vip6]) for (const name of serviceNames) add(name, vip);
  for (const address of p.draining ? [] : [p.address, p.address6]) {
    for (const name of [p.name, ...p.aliases]) add(name, address);
    for (const name of serviceNames) {
      add(`tasks.${name}`, address);
      if (!p.service?.vip) add(name, address);
    }
  }
  return claims;
}

const ownersIn = memoize((stack: StackScope) =>
  memoize((all: readonly DnsParticipant[]) => {
    const own = all.filter(stack.includes);
    // Usually one stack has the name, and all its tasks then share one record.
    return own.length === all.length ? all : own;
  }),
);

const healthyFirst = memoize((owners: readonly DnsParticipant[]) => {
  const others = owners.filter(({ starting }) => !starting);
  return others.length < owners.length && others.some(({ draining }) => !draining) ? others : owners;
});

const recordOf = memoizeLast((owners: readonly DnsParticipant[], name: string): NameRecord => {
  const addresses = new Set<string>();
  for (const p of owners) for (const claim of claimsOf(p)) if (claim.name === name) addresses.add(claim.address);
  const all = [...addresses];
  return {
    ipv4: all.filter((address) => !address.includes(":")),
    ipv6: all.filter((address) => address.includes(":")),
  };
});

export type ServicePort = ServiceBinding["ingressPorts"][number];

/** Service names of the most common target ports. */
const wellKnown: Readonly<Record<number, string>> = { 53: "domain", 80: "http", 443: "https" };

/**
 * Resolves `_<port>._<protocol>.<service>` to every task with the target port. The port is given by its name in the
 * service, its number, or its well-known name: `_web._tcp.shop`, `_8080._tcp.shop`, `_http._tcp.shop`.
 */
function srvOf(
  name: string,
  networkName: string,
  tasksOf: (service: string) => readonly DnsParticipant[],
  portsOf: (serviceId: string) => readonly ServicePort[],
): SrvTarget[] | undefined {
  const parts = /^_([^.]+)\._(tcp|udp|sctp)\.(.+)$/.exec(name);
  if (!parts) return undefined;
  const [, port = "", protocol, asked = ""] = parts;
  const suffix = `.${networkName.toLowerCase()}`;
  const wanted = asked.endsWith(suffix) ? asked.slice(0, -suffix.length) : asked;
  const isCalled = ({ service }: DnsParticipant) =>
    service !== undefined &&
    [service.name, ...service.aliases].some((serviceName) => serviceName.toLowerCase() === wanted);
  return tasksOf(wanted)
    .filter(isCalled)
    .flatMap((p) => {
      const fitting = portsOf(p.service?.id ?? "").filter(
        (servicePort) =>
          servicePort.protocol === protocol &&
          [servicePort.name.toLowerCase(), String(servicePort.targetPort), wellKnown[servicePort.targetPort]].includes(
            port,
          ),
      );
      const ports = [...new Set(fitting.map(({ targetPort }) => targetPort))];
      return ports.map((number) => ({ target: `${p.name}.${networkName}`, port: number }));
    });
}
