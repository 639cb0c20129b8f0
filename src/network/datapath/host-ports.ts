/**
 * Published ports of this host: who has which. A port is also kept on a socket, so that no other program
 * takes it and one that has it already is found out. Most traffic never reaches that socket, it is translated before;
 * what cannot be translated, IPv6 for a container without it, is carried from there by the daemon.
 */
import { isIPv6 } from "node:net";
import { parseIp, canonicalIp } from "../../base/net/address.ts";
import { errnoOf, invalid, messageOf, SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import { bindHostPort } from "../../kernel/sockets/socket.ts";
import type { RelayedPort } from "../balancer/user-chain.ts";
import type { ProxyTarget, ProxyEndpoint } from "../userland-proxy/types.ts";
import type { PortBinding, PublishedPort } from "../types.ts";
import { openRelay } from "./relay.ts";

/** Where ports are chosen from when none was asked for; Linux's own range for local ports. */
const ephemeral = { first: 32768, last: 60999 };

/** Plain addresses at which an owner of ports is reached from the host, "" where it has none. */
export interface Reach {
  readonly ipv4: string;
  readonly ipv6: string;
  /** Others stand behind it, who end their connections themselves: those outlive the port. */
  readonly lingers?: boolean;
  /** A way to the port on which is said who the client is; undefined where that is not wanted. */
  readonly routeOf?: (port: PublishedPort, client: ProxyEndpoint, at: ProxyEndpoint) => ProxyTarget | undefined;
}

/** How a network publishes. */
export interface Publishing {
  /** Stands in for a binding without address; "" for all. */
  readonly defaultIp: string;
  /** The container is reached at its own address: no port of the host is taken, and what is shown is port 0. */
  readonly routed4: boolean;
  readonly routed6: boolean;
}

export interface HostPortsOptions {
  /** Where an owner's ports lead at this moment. */
  readonly reach: (owner: string) => Reach;
  /** Ports that the daemon carries itself, all or more of them: told before the first client can come. */
  readonly relaying: (ports: readonly RelayedPort[], which: "all" | "more") => void;
  readonly log: Logger;
}

interface Held {
  readonly owner: string;
  readonly port: PublishedPort;
  readonly relayed: boolean;
  release(): void;
}

/** Among how many ports of the host a binding may choose, less one. */
const choices = ({ hostPort, hostPortEnd }: PortBinding): number =>
  hostPort === 0 ? 0x10000 : Math.max(0, hostPortEnd - hostPort);

const anyAddress = new Set(["", "0.0.0.0", "::"]);

const words: Record<string, string> = {
  EADDRINUSE: "address already in use",
  EADDRNOTAVAIL: "cannot assign requested address",
  EACCES: "permission denied",
};

export class HostPorts {
  readonly #options: HostPortsOptions;
  readonly #byOwner = new Map<string, Set<Held>>();
  /** By protocol and number. */
  readonly #byPort = new Map<string, readonly Held[]>();
  /** Relayed ports that were told of. */
  #told = new Set<string>();
  #next = ephemeral.first;

  constructor(options: HostPortsOptions) {
    this.#options = options;
  }

  /** Takes the ports of a container, all or none. */
  take(owner: string, bindings: readonly PortBinding[], how: Publishing): PublishedPort[] {
    const taken: Held[] = [];
    const told = this.#told.size;
    const ipv6 = bindings.some(({ hostIp }) => !hostIp) && hasIpv6();
    try {
      const wishes = bindings.map((binding) => ({ binding, ...this.#addressesOf(owner, binding, how, ipv6) }));
      this.#announceOf(
        owner,
        wishes.flatMap(({ binding, addresses }) =>
          binding.hostPortEnd > binding.hostPort ? [] : addresses.map((hostIp) => ({ ...binding, hostIp })),
        ),
      );
      const heldFor = new Map<PortBinding, Held[]>();
      // A port that is chosen must not be one that another binding names.
      for (const { binding, addresses } of wishes.toSorted((a, b) => choices(a.binding) - choices(b.binding))) {
        const held = addresses.length > 0 ? this.#takeAt(owner, binding, addresses) : [];
        taken.push(...held);
        heldFor.set(binding, held);
      }
      return wishes.flatMap(({ binding, routed }) => {
        const { protocol, containerPort } = binding;
        const open = routed.map((hostIp) => ({ protocol, containerPort, hostIp, hostPort: 0 }));
        return [...open, ...(heldFor.get(binding) ?? []).map(({ port }) => port)];
      });
    } catch (error) {
      this.#give(taken, this.#told.size !== told);
      throw error;
    }
  }

  /** Ports of a container that outlived the daemon. One that was lost meanwhile is still translated. */
  adopt(owner: string, ports: readonly PublishedPort[]): void {
    for (const [index, port] of ports.entries()) {
      try {
        if (index === 0) this.#announceOf(owner, ports);
        if (port.hostPort !== 0) this.#add(this.#keep(owner, port));
      } catch (error) {
        // Someone else listens there now: the translation goes first, as it did.
        this.#options.log.warn("a published port is in use by another program", {
          port: `${port.hostIp}:${port.hostPort}/${port.protocol}`,
          error: messageOf(error),
        });
        this.#add({ owner, port, relayed: false, release: () => {} });
      }
    }
  }

  release(owners: readonly string[]): void {
    this.#give(owners.flatMap((owner) => [...(this.#byOwner.get(owner) ?? [])]));
  }

  /** Ports that will be taken: many of them are told of as one change, not one by one. */
  announce(ports: readonly RelayedPort[]): void {
    const more = ports.filter((port) => !this.#told.has(keyOf(port)));
    if (more.length === 0) return;
    this.#options.relaying(more, "more");
    for (const port of more) this.#told.add(keyOf(port));
  }

  #announceOf(owner: string, ports: readonly PublishedPort[]): void {
    const reach = this.#options.reach(owner);
    this.announce(ports.filter((port) => port.hostPort !== 0 && isRelayed(port, reach)).map(numberOf));
  }

  relayed(): RelayedPort[] {
    return [...this.#byPort.values()].flatMap((all) =>
      all.filter(({ relayed }) => relayed).map(({ port }) => numberOf(port)),
    );
  }

  close(): void {
    for (const all of this.#byOwner.values()) for (const held of all) held.release();
    this.#byOwner.clear();
    this.#byPort.clear();
  }

  #add(held: Held): void {
    const key = keyOf(numberOf(held.port));
    this.#byPort.set(key, [...(this.#byPort.get(key) ?? []), held]);
    this.#byOwner.set(held.owner, (this.#byOwner.get(held.owner) ?? new Set<Held>()).add(held));
  }

  /** `announced`: more than these may have been told of. */
  #give(gone: readonly Held[], announced = false): void {
    for (const held of gone) {
      held.release();
      const key = keyOf(numberOf(held.port));
      const others = this.#byPort.get(key)?.filter((other) => other !== held) ?? [];
      if (others.length > 0) this.#byPort.set(key, others);
      else this.#byPort.delete(key);
      const own = this.#byOwner.get(held.owner);
      own?.delete(held);
      if (own?.size === 0) this.#byOwner.delete(held.owner);
    }
    if (!announced && !gone.some(({ relayed }) => relayed)) return;
    const ports = this.relayed();
    this.#options.relaying(ports, "all");
    this.#told = new Set(ports.map(keyOf));
  }

  /** Where the container is reached at its own address, and at which addresses a port of the host is taken. */
  #addressesOf(owner: string, binding: PortBinding, how: Publishing, ipv6: boolean) {
    const hostIp = binding.hostIp ? hostAddressOf(binding) : how.defaultIp;
    const wanted = hostIp ? [hostIp] : this.#everywhere(owner, binding, ipv6);
    const isRouted = (address: string) => (address.includes(":") ? how.routed6 : how.routed4);
    return { routed: wanted.filter(isRouted), addresses: wanted.filter((address) => !isRouted(address)) };
  }

  #takeAt(owner: string, binding: PortBinding, addresses: readonly string[]): Held[] {
    const last = Math.max(binding.hostPort, binding.hostPortEnd);
    if (binding.hostPort !== 0) {
      for (let port = binding.hostPort; ; port++) {
        try {
          return this.#hold(owner, binding, addresses, port);
        } catch (error) {
          if (port >= last || !(error instanceof SkeinError)) throw error;
        }
      }
    }
    const span = ephemeral.last - ephemeral.first + 1;
    for (let tries = 0; tries < span; tries++) {
      const port = this.#next;
      this.#next = port >= ephemeral.last ? ephemeral.first : port + 1;
      try {
        return this.#hold(owner, binding, addresses, port);
      } catch (error) {
        if (!(error instanceof SkeinError) || error.code === "invalid") throw error;
        // No other port helps where the address is not this host's.
        if (errnoOf(error.cause) === "EADDRNOTAVAIL") throw error;
      }
    }
    throw new SkeinError("internal", "all ports are allocated");
  }

  /** All addresses of both families. What is not translated is relayed, and SCTP cannot be. */
  #everywhere(owner: string, { protocol }: PortBinding, hostHasIpv6: boolean): string[] {
    const { ipv4, ipv6 } = this.#options.reach(owner);
    const four = ipv4 !== "" || protocol !== "sctp";
    const six = (ipv6 !== "" || protocol !== "sctp") && hostHasIpv6;
    return [...(four ? ["0.0.0.0"] : []), ...(six ? ["::"] : [])];
  }

  #hold(owner: string, binding: PortBinding, addresses: readonly string[], hostPort: number): Held[] {
    const { protocol, containerPort } = binding;
    const taken: Held[] = [];
    try {
      for (const hostIp of addresses) {
        const rival = this.#byPort
          .get(keyOf({ protocol, port: hostPort }))
          ?.some(({ port }) => meet(port.hostIp, hostIp));
        const shown = formatHostPort({ host: hostIp, port: hostPort });
        if (rival) throw new SkeinError("internal", `Bind for ${shown} failed: port is already allocated`);
        try {
          taken.push(this.#keep(owner, { protocol, containerPort, hostIp, hostPort }));
        } catch (error) {
          const why = words[errnoOf(error) ?? ""];
          if (!why) throw error;
          const family = hostIp.includes(":") ? 6 : 4;
          throw new SkeinError(
            "internal",
            `Error starting userland proxy: listen ${protocol}${family} ${shown}: bind: ${why}`,
            { cause: error },
          );
        }
      }
    } catch (error) {
      this.#give(taken);
      throw error;
    }
    for (const held of taken) this.#add(held);
    return taken;
  }

  /** The socket behind a port. */
  #keep(owner: string, port: PublishedPort): Held {
    const { protocol, hostIp, hostPort, containerPort } = port;
    const relayed = isRelayed(port, this.#options.reach(owner));
    if (!relayed) {
      const reservation = reserve(protocol, hostIp, hostPort);
      return { owner, port, relayed, release: () => reservation?.[Symbol.dispose]() };
    }
    if (protocol === "sctp") throw invalid(`port ${hostPort}/sctp at ${hostIp} cannot be translated to the container`);
    this.announce([{ protocol, port: hostPort }]);
    const target = () => {
      const now = this.#options.reach(owner);
      const to = now.ipv4 || now.ipv6;
      return to ? { address: to, port: containerPort } : undefined;
    };
    const { lingers = false, routeOf } = this.#options.reach(owner);
    const relay = openRelay({
      protocol,
      address: hostIp || "0.0.0.0",
      port: hostPort,
      target,
      lingers,
      routeOf: routeOf && ((client, at) => routeOf(port, client, at)),
      log: this.#options.log,
    });
    return { owner, port, relayed, release: () => void relay[Symbol.asyncDispose]() };
  }
}

/** Addresses are compared as text from here on. Docker takes what is no address for all of them, and opens the port to everybody. */
function hostAddressOf({ hostIp, containerPort, protocol }: PortBinding): string {
  // With a zone it stays as it is.
  const address = canonicalIp(hostIp) ?? (isIPv6(hostIp) ? hostIp : undefined);
  if (address) return address;
  throw invalid(`host address ${JSON.stringify(hostIp)} of port ${containerPort}/${protocol} is not an IP address`);
}

const keyOf = ({ protocol, port }: RelayedPort): string => `${protocol} ${port}`;

const numberOf = ({ protocol, hostPort }: PublishedPort): RelayedPort => ({ protocol, port: hostPort });

function isRelayed({ protocol, hostIp }: PublishedPort, { ipv4, ipv6 }: Reach): boolean {
  const translated = hostIp.includes(":") ? ipv6 !== "" && hostIp !== "::1" : ipv4 !== "";
  // Linux translates [::1] nowhere else: programs of this host that say so come to the wildcard's socket.
  return !translated || (hostIp === "::" && protocol !== "sctp");
}

/** Whether this host speaks IPv6 at all. Asked each time: it can be switched off while the daemon runs. */
function hasIpv6(): boolean {
  try {
    bindHostPort("udp", "::", 0)[Symbol.dispose]();
    return true;
  } catch {
    return false;
  }
}

/** A kernel without SCTP sockets can still translate it. */
function reserve(protocol: "tcp" | "udp" | "sctp", hostIp: string, hostPort: number): Disposable | undefined {
  try {
    return bindHostPort(protocol, hostIp, hostPort);
  } catch (error) {
    if (protocol === "sctp" && errnoOf(error) === "EPROTONOSUPPORT") return undefined;
    throw error;
  }
}

/** Whether two host addresses exclude each other on one port. */
function meet(a: string, b: string): boolean {
  if (a === b) return true;
  if (!anyAddress.has(a) && !anyAddress.has(b)) return false;
  if (a === "" || b === "") return true;
  return parseIp(a)?.family === parseIp(b)?.family;
}
