/**
 * Resolves `--listen-addr`, `--advertise-addr` and `--data-path-addr` by Docker's rules and with its error messages.
 * Pure: the caller passes in the host's interfaces.
 */
import { isIP } from "node:net";
import { invalid, type SkeinError } from "../../base/errors.ts";
import { formatHostPort, type HostPort, MAX_PORT, splitHostPort } from "../../base/net/host-port.ts";
import { contains, isLoopback, parseCidr, parseIp } from "../../base/net/address.ts";

/** A network interface of this host. */
export interface HostInterface {
  readonly name: string;
  /** rtnetlink kind; "" for hardware. */
  readonly kind: string;
  readonly up: boolean;
  readonly loopback: boolean;
  /** Plain addresses, primary ones first. */
  readonly addresses: string[];
}

const DEFAULT_LISTEN_ADDR = "0.0.0.0:2377";
const DEFAULT_PORT = 2377;
const NO_SUCH_INTERFACE = "no such interface";

/** Splits "host:port" or "[v6]:port"; undefined when there is no port. */
function withExplicitPort(text: string): HostPort | undefined {
  const { host = "", port } = splitHostPort(text) ?? {};
  if (port === undefined) return undefined;
  if (port > MAX_PORT) throw invalid(`invalid port ${port} in address ${JSON.stringify(text)}`);
  return { host, port };
}

/** Fills in the default port 2377 and address 0.0.0.0. Throws for an empty string. */
export function sanitizeAddr(text: string, field: string): HostPort {
  if (text === "") throw invalid(`invalid ${field} "": invalid empty address`);
  const plain = text.replace(/^tcp:\/\//, "");
  const bare = plain.replace(/^\[(.*)\]$/, "$1");
  const split = isIP(bare) === 6 ? undefined : withExplicitPort(plain);
  if (split) return { host: split.host || "0.0.0.0", port: split.port };
  if (bare.includes(":") && isIP(bare) === 0)
    throw invalid(`invalid ${field} ${JSON.stringify(text)}: invalid address`);
  return { host: bare, port: DEFAULT_PORT };
}

const isUnspecified = (address: string): boolean => parseIp(address)?.value === 0n;

function isIn(address: string, ...subnets: string[]): boolean {
  const ip = parseIp(address.replace(/%.*/, ""));
  return subnets.flatMap((text) => parseCidr(text)?.subnet ?? []).some((subnet) => ip && contains(subnet, ip));
}

const isLinkLocal = (address: string): boolean => isIn(address, "169.254.0.0/16", "fe80::/10");

/** Go's IsGlobalUnicast: also private addresses, not loopback, link-local, multicast, broadcast, unspecified. */
const isGlobalUnicast = (address: string): boolean =>
  isIP(address) !== 0 &&
  ![isUnspecified, isLoopback, isLinkLocal].some((is) => is(address)) &&
  !isIn(address, "224.0.0.0/4", "255.255.255.255/32", "ff00::/8");

function interfaceAddress(interfaces: readonly HostInterface[], name: string): string {
  const found = interfaces.find((entry) => entry.name === name);
  if (!found) throw invalid(NO_SUCH_INTERFACE);
  const chosen: { 4?: string; 6?: string } = {};
  for (const address of found.addresses) {
    // A link-local address does not make the choice ambiguous.
    if (isLinkLocal(address)) continue;
    const family = isIP(address) === 4 ? 4 : 6;
    const before = chosen[family];
    if (before !== undefined) {
      throw invalid(`interface ${name} has more than one IPv${family} address (${before} and ${address})`);
    }
    chosen[family] = address;
  }
  const address = chosen[4] ?? chosen[6];
  if (address === undefined) throw invalid(`interface ${name} has no usable IPv4 or IPv6 address`);
  return address;
}

/**
 * Resolves an interface name or an address. `mayBeUnspecified` allows 0.0.0.0. `bad` is the error message for other
 * input.
 */
function resolveInput(
  interfaces: readonly HostInterface[],
  input: string,
  mayBeUnspecified: boolean,
  bad: string,
): string {
  if (interfaces.some((entry) => entry.name === input)) return interfaceAddress(interfaces, input);
  if (isIP(input) !== 0 && (mayBeUnspecified || !isUnspecified(input))) return input;
  throw invalid(bad);
}

export function resolveListen(interfaces: readonly HostInterface[], text: string): HostPort {
  const { host, port } = sanitizeAddr(text, "ListenAddr");
  const bad = "listen address must be an IP address or network interface (with optional port number)";
  return { host: resolveInput(interfaces, host, true, bad), port };
}

/** "" selects the host's only address, or throws if there is not exactly one. */
export function resolveAdvertise(interfaces: readonly HostInterface[], text: string, listenPort: number): HostPort {
  if (text === "") {
    try {
      return { host: systemAddress(interfaces), port: listenPort };
    } catch (error) {
      const why = error instanceof Error ? error.message : String(error);
      throw invalid(
        why.startsWith("has ") ? `could not choose an IP address to advertise since this system ${why}` : why,
      );
    }
  }
  const split = isIP(text) === 6 ? undefined : withExplicitPort(text);
  const host = split?.host ?? text.replace(/^\[(.*)\]$/, "$1");
  const bad = "advertise address must be a non-zero IP address or network interface (with optional port number)";
  return { host: resolveInput(interfaces, host, false, bad), port: split?.port ?? listenPort };
}

/** "" is returned unchanged and means that the advertised address is used. */
export function resolveDataPath(interfaces: readonly HostInterface[], text: string): string {
  if (text === "") return "";
  const bad = "data path address must be a non-zero IP address or network interface (without a port number)";
  return resolveInput(interfaces, text, false, bad);
}

/**
 * Returns the host's only address. Physical interfaces take precedence, as in Docker. If there is none, as in a network
 * namespace, any interface counts except an engine's bridges and tunnels.
 */
export function systemAddress(interfaces: readonly HostInterface[]): string {
  const usable = interfaces.filter((entry) => entry.up && !entry.loopback && entry.addresses.some(isGlobalUnicast));
  const hardware = usable.filter((entry) => entry.kind === "");
  const candidates = hardware.length
    ? hardware
    : usable.filter((entry) => !["bridge", "vxlan", "dummy"].includes(entry.kind) && !entry.name.startsWith("docker"));
  let chosen: { address: string; name: string } | undefined;
  for (const entry of candidates) {
    const own: { 4?: string; 6?: string } = {};
    for (const address of entry.addresses.filter(isGlobalUnicast)) {
      const family = isIP(address) === 4 ? 4 : 6;
      const before = own[family];
      if (before !== undefined) throw multiple(entry.name, entry.name, before, address);
      own[family] = address;
    }
    const address = own[4] ?? own[6];
    if (address === undefined) continue;
    if (chosen) throw multiple(chosen.name, entry.name, chosen.address, address);
    chosen = { address, name: entry.name };
  }
  if (!chosen) throw invalid("could not find the system's IP address");
  return chosen.address;
}

function multiple(nameA: string, nameB: string, a: string, b: string): SkeinError {
  const where =
    nameA === nameB
      ? `has multiple addresses on interface ${nameA} (${a} and ${b})`
      : `has multiple addresses on different interfaces (${a} on ${nameA} and ${b} on ${nameB})`;
  return invalid(`${where} - specify one with --advertise-addr`);
}

export interface ResolvedInit {
  readonly listenAddr: string;
  readonly advertiseAddr: string;
  readonly dataPathAddr: string;
}

/**
 * Resolves the addresses of `swarm init`. A manager that listens on all addresses must know one that other nodes can
 * dial.
 */
export function resolveInit(
  interfaces: readonly HostInterface[],
  request: { ListenAddr: string; AdvertiseAddr: string; DataPathAddr: string },
): ResolvedInit {
  const listen = resolveListen(interfaces, request.ListenAddr);
  const advertise = resolveAdvertise(interfaces, request.AdvertiseAddr, listen.port);
  const dataPathAddr = resolveDataPath(interfaces, request.DataPathAddr);
  if (isUnspecified(listen.host) && !interfaces.some((entry) => entry.addresses.includes(advertise.host))) {
    try {
      systemAddress(interfaces);
    } catch {
      throw invalid(
        "must specify a listening address because the address to advertise is not recognized as a system address, " +
          "and a system's IP address to use could not be uniquely identified",
      );
    }
  }
  return { listenAddr: formatHostPort(listen), advertiseAddr: formatHostPort(advertise), dataPathAddr };
}

/**
 * Resolves the addresses of `swarm join`. The advertise address is optional, because the managers see the source
 * address.
 */
export function resolveJoin(
  interfaces: readonly HostInterface[],
  request: { ListenAddr: string; AdvertiseAddr: string; DataPathAddr: string; RemoteAddrs: string[] },
): ResolvedInit & { remoteAddrs: string[] } {
  const listen = resolveListen(interfaces, request.ListenAddr || DEFAULT_LISTEN_ADDR);
  if (request.RemoteAddrs.length === 0) throw invalid("at least 1 RemoteAddr is required to join");
  const remoteAddrs = request.RemoteAddrs.map((text) => formatHostPort(sanitizeAddr(text, "remoteAddr")));
  const advertiseAddr =
    request.AdvertiseAddr === ""
      ? ""
      : formatHostPort(resolveAdvertise(interfaces, request.AdvertiseAddr, listen.port));
  const dataPathAddr = resolveDataPath(interfaces, request.DataPathAddr);
  return { listenAddr: formatHostPort(listen), advertiseAddr, dataPathAddr, remoteAddrs };
}
