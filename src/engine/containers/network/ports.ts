/**
 * Converts ports between the client's syntax ("80/tcp", "8000-8010"), the network controller's bindings and Docker's
 * output.
 */
import { invalid } from "../../../base/errors.ts";
import type { PortBinding, PublishedPort } from "../../../network/types.ts";
import type { ContainerConfig, HostConfig } from "../../request-schemas.ts";
import type { Container } from "../../store/container.ts";

type Protocol = PortBinding["protocol"];

/** Parses "80/tcp" or "80". Throws Docker's error message. */
export function parsePort(text: string): { port: number; protocol: Protocol } {
  const [port = "", protocol = "tcp"] = text.split("/");
  if (!/^\d+$/.test(port) || Number(port) > 65535) throw invalid(`invalid port specification: ${JSON.stringify(text)}`);
  if (protocol !== "tcp" && protocol !== "udp" && protocol !== "sctp") {
    throw invalid(`invalid port specification: ${JSON.stringify(text)}`);
  }
  return { port: Number(port), protocol };
}

/**
 * The unique exposed ports as "80/tcp". Clients and images also write "80", "80/TCP" and ranges. Invalid entries are
 * ignored.
 */
export function exposedPorts({ ExposedPorts }: Pick<ContainerConfig, "ExposedPorts">): string[] {
  const ranges = Object.keys(ExposedPorts).flatMap((key) => {
    const [, from, to = from, protocol = "tcp"] =
      /^(\d+)(?:-(\d+))?(?:\/(tcp|udp|sctp))?$/.exec(key.toLowerCase()) ?? [];
    return Number(to) <= 65535 ? [{ from: Number(from), to: Number(to), protocol }] : [];
  });
  const ports: string[] = [];
  // The first port of each protocol that is not listed yet. It keeps thousands of overlapping ranges cheap.
  const next = new Map<string, number>();
  for (const { from, to, protocol } of ranges.sort((a, b) => a.from - b.from)) {
    let port = Math.max(from, next.get(protocol) ?? 0);
    for (; port <= to; port++) ports.push(`${port}/${protocol}`);
    next.set(protocol, port);
  }
  return ports;
}

/**
 * Whether Docker shows ports for the container. It shows none unless the container is running on a network of its own.
 */
export const showsPorts = ({ up, record }: Container): boolean =>
  up && Object.keys(record.networks).some((name) => name !== "host" && name !== "none");

function parseHostPort(text: string): { from: number; to: number } {
  if (text === "") return { from: 0, to: 0 };
  const match = /^(\d{1,5})(?:-(\d{1,5}))?$/.exec(text);
  const from = Number(match?.[1] ?? Number.NaN);
  const to = Number(match?.[2] ?? from);
  if (!match || from > 65535 || to > 65535 || from > to) {
    throw invalid(`invalid port specification: ${JSON.stringify(text)}`);
  }
  return { from, to };
}

/** The ports to publish. With `--publish-all`, every exposed port without a binding gets a free host port. */
export function portBindings(config: Pick<ContainerConfig, "ExposedPorts">, host: HostConfig): PortBinding[] {
  const bindings: PortBinding[] = [];
  for (const [key, requested] of Object.entries(host.PortBindings)) {
    const { port, protocol } = parsePort(key);
    for (const { HostIp, HostPort } of requested.length ? requested : [{ HostIp: "", HostPort: "" }]) {
      const { from, to } = parseHostPort(HostPort);
      // 0.0.0.0 means IPv4 only. An empty address means all addresses of both families.
      bindings.push({ protocol, containerPort: port, hostIp: HostIp, hostPort: from, hostPortEnd: to });
    }
  }
  if (host.PublishAllPorts) {
    const bound = new Set(bindings.map(({ containerPort, protocol }) => `${containerPort}/${protocol}`));
    for (const key of exposedPorts(config)) {
      if (bound.has(key)) continue;
      const { port, protocol } = parsePort(key);
      bindings.push({ protocol, containerPort: port, hostIp: "", hostPort: 0, hostPortEnd: 0 });
    }
  }
  return bindings;
}

/** A binding on all addresses is shown once per family. */
function spread(published: readonly PublishedPort[]): PublishedPort[] {
  const out: PublishedPort[] = [];
  const seen = new Set<string>();
  for (const entry of published) {
    for (const hostIp of entry.hostIp === "" ? ["0.0.0.0", "::"] : [entry.hostIp]) {
      const key = `${entry.protocol}/${entry.containerPort}/${hostIp}/${entry.hostPort}`;
      if (!seen.has(key)) out.push({ ...entry, hostIp });
      seen.add(key);
    }
  }
  return out;
}

/** NetworkSettings.Ports of inspect: exposed ports that are not published are null. */
export function portMap(
  exposed: readonly string[],
  published: readonly PublishedPort[],
): Record<string, { HostIp: string; HostPort: string }[] | null> {
  const out: Record<string, { HostIp: string; HostPort: string }[] | null> = {};
  for (const key of exposed) out[key] = null;
  for (const entry of spread(published)) {
    const key = `${entry.containerPort}/${entry.protocol}`;
    out[key] = [...(out[key] ?? []), { HostIp: entry.hostIp, HostPort: entry.hostPort ? String(entry.hostPort) : "" }];
  }
  return out;
}

/** Ports of `docker ps`. */
export function portList(
  exposed: readonly string[],
  published: readonly PublishedPort[],
): { IP?: string; PrivatePort: number; PublicPort?: number; Type: string }[] {
  // A port without a host port is shown once, not once per family.
  const seen = new Set<string>();
  const spreadOut = spread(published).filter(({ hostPort, containerPort, protocol }) => {
    const key = `${containerPort}/${protocol}`;
    if (hostPort !== 0) return true;
    return !seen.has(key) && seen.add(key);
  });
  const bound = new Set(spreadOut.map((entry) => `${entry.containerPort}/${entry.protocol}`));
  return [
    ...exposed
      .map(parsePort)
      .filter(({ port, protocol }) => !bound.has(`${port}/${protocol}`))
      .map(({ port, protocol }) => ({ PrivatePort: port, Type: protocol })),
    ...spreadOut.map((entry) => ({
      ...(entry.hostPort ? { IP: entry.hostIp } : {}),
      PrivatePort: entry.containerPort,
      ...(entry.hostPort ? { PublicPort: entry.hostPort } : {}),
      Type: entry.protocol,
    })),
  ].sort((a, b) => a.PrivatePort - b.PrivatePort);
}
