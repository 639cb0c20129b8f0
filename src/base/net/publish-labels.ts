/** Parses and validates the `skein.publish.*` labels, which set options on a service's published ports. */
import { containsSubnet, formatSubnet, parseCidr, parseIp, type Subnet, subnetOf } from "./address.ts";
import { labelTable } from "../labels/table.ts";
import type { Labels } from "../labels/values.ts";

export interface PublishOptions {
  /** The host subnets (CIDR) on which the port is published. Empty means none; undefined means all addresses. */
  readonly bound?: readonly string[] | undefined;
  /** Whether the port is served only on nodes that run a task. */
  readonly local?: boolean | undefined;
  /** Whether tasks receive the client's address through the PROXY protocol, version 2. */
  readonly proxy?: boolean | undefined;
}

export interface PublishedPortSpec {
  readonly protocol: "tcp" | "udp" | "sctp";
  /** 0 lets the managers choose the port. */
  readonly publishedPort: number;
  readonly mode: "ingress" | "host";
}

const PREFIX = "skein.publish.";
const key = /^(?:(\d{1,5})(?:\/(tcp|udp|sctp))?\.)?(address|policy|proxy)$/;

interface Entry {
  readonly label: string;
  readonly port: number | undefined;
  readonly protocol: string | undefined;
  readonly options: PublishOptions;
}

/** Whether a service has any publish labels. */
export const hasPublishLabels = (labels: Labels): boolean =>
  Object.keys(labels).some((label) => label.startsWith(PREFIX));

export function publishLabels(labels: Labels): [string, string][] {
  return Object.entries(labels)
    .filter(([label]) => label.startsWith(PREFIX))
    .sort(([a], [b]) => (a < b ? -1 : 1));
}

/**
 * Returns the options of one port. A label that names the port overrides a general one. If any label is invalid, the
 * port is published on no address.
 */
export function publishOptions(labels: Labels, port: Omit<PublishedPortSpec, "mode">): PublishOptions {
  const entries: Entry[] = [];
  for (const [label, value] of publishLabels(labels)) {
    const entry = parseLabel(label, value);
    if (typeof entry === "string") return { bound: [] };
    const { port: number, protocol } = entry;
    const concerns =
      (number ?? port.publishedPort) === port.publishedPort && (protocol ?? port.protocol) === port.protocol;
    if (concerns) entries.push(entry);
  }
  const precision = ({ port: number, protocol }: Entry) =>
    Number(number !== undefined) + Number(protocol !== undefined);
  entries.sort((a, b) => precision(a) - precision(b));
  const { bound, local, proxy }: PublishOptions = Object.assign({}, ...entries.map(({ options }) => options));
  return { ...(bound && { bound }), ...(local && { local }), ...(proxy && { proxy }) };
}

/** Validates a service's publish labels against its ports. Returns an error message, or undefined if they are valid. */
export function publishProblem(labels: Labels, ports: readonly PublishedPortSpec[]): string | undefined {
  for (const [label, value] of publishLabels(labels)) {
    const entry = parseLabel(label, value);
    if (typeof entry === "string") return entry;
    if (entry.port === undefined) continue;
    const is = (spec: PublishedPortSpec) =>
      spec.publishedPort === entry.port && spec.protocol === (entry.protocol ?? spec.protocol);
    if (!ports.some(is)) return `label ${label}: the service does not publish port ${entry.port}`;
  }
  for (const port of ports) {
    const { bound, proxy } = publishOptions(labels, port);
    const name = `port ${port.publishedPort || "chosen by the managers"}/${port.protocol}`;
    if (proxy && port.mode === "host") return `${name}: skein does not support the PROXY protocol in mode host yet`;
    if (proxy && port.protocol !== "tcp") {
      return `${name}: the PROXY protocol is for TCP only; enable it per port with ${PREFIX}PORT.proxy=v2`;
    }
    if (port.protocol === "sctp" && bound?.some((cidr) => cidr.includes(":"))) {
      return `${name}: SCTP is published at IPv4 addresses only`;
    }
    const subnet = port.mode === "host" ? bound?.find((cidr) => !isHost(cidr) && !everywhere.has(cidr)) : undefined;
    if (subnet) return `${name}: mode host takes addresses, not subnets: ${subnet}`;
  }
  return undefined;
}

export function publishLabelProblem(label: string, value: string): string | undefined {
  const entry = parseLabel(label, value);
  return typeof entry === "string" ? entry : undefined;
}

/** Converts to bind addresses, as `docker run -p` takes them. The list must contain only single addresses. */
export const hostAddresses = (bound: readonly string[]): string[] => bound.map((cidr) => cidr.split("/")[0] ?? "");

/**
 * The subnets of one family, without those contained in another, because an nftables set rejects overlapping intervals.
 */
export function subnetsOf(bound: readonly string[], family: 4 | 6): string[] {
  const parsed = bound.flatMap((text) => parseCidr(text)?.subnet ?? []).filter((subnet) => subnet.family === family);
  const outermost: Subnet[] = [];
  for (const subnet of parsed.sort((a, b) => Number(a.base - b.base) || a.prefix - b.prefix)) {
    const previous = outermost.at(-1);
    if (!previous || !containsSubnet(previous, subnet)) outermost.push(subnet);
  }
  return outermost.map(formatSubnet).sort();
}

const everywhere = new Set(["0.0.0.0/0", "::/0"]);
const isHost = (cidr: string): boolean => cidr.endsWith(cidr.includes(":") ? "/128" : "/32");

/** Returns the parsed label or an error message. */
function parseLabel(label: string, value: string): Entry | string {
  const [, port, protocol, option] = key.exec(label.slice(PREFIX.length)) ?? [];
  if (option === undefined) return `invalid label ${label}: options of published ports are address, policy and proxy`;
  if (port !== undefined && (Number(port) < 1 || Number(port) > 65535)) return `invalid label ${label}: invalid port`;
  const entry = (options: PublishOptions): Entry => ({
    label,
    port: port === undefined ? undefined : Number(port),
    protocol,
    options,
  });
  if (option === "policy" || option === "proxy") {
    const [off, on] = labelTable[`skein.publish.[PORT.]${option}`].value;
    if (value !== off && value !== on) return `invalid value of label ${label}: '${value}': must be ${off} or ${on}`;
    return entry(option === "policy" ? { local: value === on } : { proxy: value === on });
  }
  const bound: string[] = [];
  for (const part of value.split(",")) {
    const subnet = parseAddressOrSubnet(part.trim());
    if (!subnet) return `invalid value of label ${label}: '${part.trim()}' is not an IP address or subnet`;
    bound.push(formatSubnet(subnet));
  }
  return entry({ bound });
}

/** Parses an address or subnet. 0.0.0.0 and :: mean all addresses of their family, as with `docker run -p`. */
function parseAddressOrSubnet(text: string): Subnet | undefined {
  const ip = parseIp(text);
  if (!ip) return parseCidr(text)?.subnet;
  return subnetOf(ip, ip.value === 0n ? 0 : ip.family === 4 ? 32 : 128);
}
