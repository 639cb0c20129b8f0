/**
 * Encodes and decodes the two gossip tables of an overlay network, both keyed by endpoint ID. `overlay_peer_table`
 * holds an address's location; `endpoint_table` holds its names and service.
 */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import {
  EndpointRecordSchema,
  PeerRecordSchema,
  type PortConfig,
  PortConfig_Protocol,
  type ProxiedPort,
} from "#proto/docker/networkdb/records_pb.js";
import { isUnicastMac, parseCidr, parseIp, plainIp } from "../../base/net/address.ts";
import type { PublishOptions } from "../../base/net/publish-labels.ts";
import { relayPortOf } from "../../base/net/relay-port.ts";
import type { Workload } from "../../base/policy/identity.ts";
import type { RemotePeer } from "../plan/fdb.ts";
import type { EndpointState } from "../state.ts";
import type { IngressPort, ServiceBinding } from "../types.ts";

export const ENDPOINT_TABLE = "endpoint_table";
export const PEER_TABLE = "overlay_peer_table";
/** This table lists the endpoints whose callers network policy restricts. Docker nodes replicate it and ignore it. */
export const CLOSED_TABLE = "skein_closed";
/**
 * The `EndpointRecord`s of tasks that have names before they are healthy. In `endpoint_table`, Docker nodes and earlier
 * versions would send them connections. A record there overrides this one.
 */
export const STARTING_TABLE = "skein_starting";

/** A local or remote endpoint that takes part in service discovery on one network. */
export interface Participant {
  readonly endpointId: string;
  readonly name: string;
  readonly aliases: readonly string[];
  /** The IPv4 address, without a prefix length. */
  readonly address: string;
  /**
   * The IPv6 address, or "" for none. It is not gossiped, but derived from the IPv4 address (`base/net/dual-stack.ts`).
   */
  readonly address6: string;
  /** The service's IPv6 VIP, for participants reachable over IPv6. Derived from `service.vip`. */
  readonly vip6?: string;
  readonly service: ServiceBinding | undefined;
  /**
   * Whether the task is about to stop or is superseded. It keeps its connections, but gets no new ones and no DNS
   * records.
   */
  readonly draining: boolean;
  /**
   * The task is not healthy yet. It stands in for a name or a virtual IP only while no healthy task has that. It does so
   * behind the virtual IP, because a proxy such as nginx keeps the first address that it resolves.
   */
  readonly starting?: true;
  /** Data path or gossip address of its host. */
  readonly hostAddress: string;
  /** Gossip name of its node, "" for this one. */
  readonly owner: string;
  readonly local: boolean;
}

/** The slot in a task's name, SERVICE.SLOT.ID. In a global service it is the node's ID. */
export const slotIn = (taskName: string): string => taskName.split(".").at(-2) ?? taskName;

/** Identifies a task's slot among those of all services. */
export const slotKeyOf = ({ service, name }: Participant): string | undefined =>
  service && `${service.id} ${slotIn(name)}`;

const protocols = {
  tcp: PortConfig_Protocol.TCP,
  udp: PortConfig_Protocol.UDP,
  sctp: PortConfig_Protocol.SCTP,
} as const;

const protocolName = (value: PortConfig_Protocol): "tcp" | "udp" | "sctp" => {
  if (value === PortConfig_Protocol.UDP) return "udp";
  return value === PortConfig_Protocol.SCTP ? "sctp" : "tcp";
};

export function encodeEndpoint(endpoint: EndpointState, draining: boolean): Uint8Array {
  const { service } = endpoint;
  const ports = service?.ingressPorts ?? [];
  return toBinary(
    EndpointRecordSchema,
    create(EndpointRecordSchema, {
      name: endpoint.name,
      endpointIp: plainIp(endpoint.ipv4),
      taskAliases: endpoint.aliases,
      serviceDisabled: draining,
      ...(service
        ? {
            serviceName: service.name,
            serviceId: service.id,
            virtualIp: service.vip,
            aliases: service.aliases,
            ingressPorts: ports.filter((port) => !isRestricted(port)).map(encodePort),
            restrictedPorts: ports.filter(isRestricted).map((port) => ({
              port: encodePort(port),
              bound: port.bound !== undefined,
              addresses: [...(port.bound ?? [])],
              local: port.local ?? false,
            })),
            proxiedPorts: ports.flatMap(({ publishedPort, proxy, acceptProxyPort = 0 }) =>
              proxy || acceptProxyPort > 0 ? [{ publishedPort, headedPort: acceptProxyPort }] : [],
            ),
            masquerade: service.masquerade ?? false,
            localAddresses: [...(service.localAddresses ?? [])],
            balance: service.balance ?? "",
            ...(service.generation && { generation: service.generation }),
          }
        : {}),
    }),
  );
}

/** A service's ID becomes part of the names in nftables scripts. It is empty for a standalone container. */
const serviceIdPattern = /^[\w.-]{0,128}$/;

/**
 * Decodes a record of `endpoint_table`. Returns undefined for records that receivers ignore: malformed, or without a
 * name or an address.
 */
export function decodeEndpoint(
  endpointId: string,
  bytes: Uint8Array,
  from: { address: string; name: string },
): Participant | undefined {
  let record: ReturnType<typeof fromBinary<typeof EndpointRecordSchema>>;
  try {
    record = fromBinary(EndpointRecordSchema, bytes);
  } catch {
    return undefined;
  }
  if (!record.name || parseIp(record.endpointIp)?.family !== 4) return undefined;
  if (!serviceIdPattern.test(record.serviceId)) return undefined;
  const { generation } = record;
  const localAddresses = record.localAddresses.filter((address) => parseIp(address)?.family === 4);
  return {
    endpointId,
    name: record.name,
    aliases: record.taskAliases,
    address: record.endpointIp,
    draining: record.serviceDisabled,
    address6: "",
    hostAddress: from.address,
    owner: from.name,
    local: false,
    service: record.serviceId
      ? {
          id: record.serviceId,
          name: record.serviceName,
          // Go writes a missing address as the text "<nil>".
          vip: parseIp(record.virtualIp)?.family === 4 ? record.virtualIp : "",
          aliases: record.aliases,
          ingressPorts: [
            ...record.ingressPorts.flatMap((port) => decodePort(port)),
            ...record.restrictedPorts.flatMap(({ port, bound, addresses, local }) =>
              decodePort(port).map((decoded) => ({
                ...decoded,
                ...(bound && { bound: addresses.filter((address) => parseCidr(address)) }),
                ...(local && { local }),
              })),
            ),
          ].map((port) => ({ ...port, ...proxiedOf(record.proxiedPorts, port) })),
          ...(record.masquerade && { masquerade: true }),
          ...(localAddresses.length > 0 && { localAddresses }),
          ...((record.balance === "local" || record.balance === "client") && { balance: record.balance }),
          ...(generation && { generation: { createdAt: generation.createdAt, isFinal: generation.isFinal } }),
        }
      : undefined,
  };
}

/**
 * Whether a port is limited to some addresses or to nodes with a task. Such ports are announced in a field that only
 * Skein nodes read.
 */
const isRestricted = ({ bound, local }: PublishOptions): boolean => bound !== undefined || local === true;

const encodePort = (port: IngressPort) => ({
  name: port.name,
  protocol: protocols[port.protocol],
  targetPort: port.targetPort,
  publishedPort: port.publishedPort,
});

function decodePort(port: PortConfig | undefined): IngressPort[] {
  if (!port || !validPort(port.targetPort) || !validPort(port.publishedPort)) return [];
  const { name, targetPort, publishedPort } = port;
  return [{ name, protocol: protocolName(port.protocol), targetPort, publishedPort }];
}

function proxiedOf(
  proxied: readonly ProxiedPort[],
  { name, protocol, publishedPort }: IngressPort,
): Partial<IngressPort> {
  const announced =
    protocol === "tcp" ? proxied.find((proxiedPort) => proxiedPort.publishedPort === publishedPort) : undefined;
  if (!announced) return {};
  const hasOwnPort = announced.headedPort === relayPortOf({ name });
  return {
    ...(!hasOwnPort && { proxy: true }),
    ...(validPort(announced.headedPort) && { acceptProxyPort: announced.headedPort }),
  };
}

const validPort = (port: number) => port > 0 && port < 65536;

export function encodePeer(endpoint: EndpointState, vtep: string, workload?: Workload): Uint8Array {
  return toBinary(
    PeerRecordSchema,
    create(PeerRecordSchema, {
      endpointIp: endpoint.ipv4,
      endpointMac: endpoint.mac,
      tunnelEndpointIp: vtep,
      loadBalancer: endpoint.role === "lb",
      ...(workload?.kind === "service"
        ? { service: workload.name, stack: workload.stack, slot: slotIn(endpoint.name) }
        : { container: workload?.name ?? "" }),
    }),
  );
}

export function decodePeer(endpointId: string, bytes: Uint8Array): RemotePeer | undefined {
  try {
    const record = fromBinary(PeerRecordSchema, bytes);
    const parsed = parseCidr(record.endpointIp);
    if (parsed?.ip.family !== 4 || !isUnicastMac(record.endpointMac) || !parseIp(record.tunnelEndpointIp))
      return undefined;
    return {
      endpointId,
      address: plainIp(record.endpointIp),
      prefix: parsed.subnet.prefix,
      mac: record.endpointMac.toLowerCase(),
      vtep: record.tunnelEndpointIp,
      ...(record.container !== "" && { workload: { kind: "container", name: record.container } }),
      ...(record.service !== "" && { workload: { kind: "service", name: record.service, stack: record.stack } }),
      ...(record.slot !== "" && { slot: record.slot }),
      ...(record.loadBalancer && { isBalancer: true }),
    };
  } catch {
    return undefined;
  }
}
