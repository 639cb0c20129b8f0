/** Derives a task's endpoints: addresses, names, VIPs and ingress ports. Pure. */
import type { NetworkAttachment, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { type PortConfig, PortConfig_Protocol, PortConfig_PublishMode } from "#proto/docker/swarmkit/types_pb.js";
import { formatIp, lastOf, parseCidr } from "../../base/net/address.ts";
import { invalid } from "../../base/errors.ts";
import { EARLIER_PORTS_LABEL, isProxyNetwork } from "../../base/net/https-labels.ts";
import { type PublishOptions, publishOptions } from "../../base/net/publish-labels.ts";
import { serviceWorkload } from "../../base/policy/identity.ts";
import { liveLabels, labelValue } from "../../base/labels/values.ts";
import type { ServiceBinding } from "../../network/types.ts";
import { taskContainerName } from "../../swarm/specs/templates.ts";
import type { TaskAttachment, TaskPolicy } from "../types.ts";
import { isPredefined, toNetworkSpec } from "./network-spec.ts";
import { isIngress } from "../../swarm/specs/ingress.ts";

export const protocolName = (port: PortConfig): "tcp" | "udp" | "sctp" =>
  port.protocol === PortConfig_Protocol.UDP ? "udp" : port.protocol === PortConfig_Protocol.SCTP ? "sctp" : "tcp";

/** The publish options that the service's labels set for a port. */
export const taskPublishOptions = (task: Task, port: PortConfig): PublishOptions =>
  publishOptions(task.serviceAnnotations?.labels ?? {}, {
    protocol: protocolName(port),
    publishedPort: port.publishedPort,
  });

export const taskPolicy = ({ serviceAnnotations: service, stackServices }: Task): TaskPolicy => {
  const { name, stack } = serviceWorkload(service?.name ?? "", service?.labels);
  const members = stackServices.map((member) => ({ name: member.name, aliases: member.aliases }));
  const earlierPorts = service?.labels[EARLIER_PORTS_LABEL];
  const labels = { ...liveLabels(service?.labels), ...(earlierPorts && { [EARLIER_PORTS_LABEL]: earlierPorts }) };
  return { service: name, stack, labels, stackServices: members };
};

/** A name of its own, so that joining the HTTPS proxy's network renumbers none of the task's other interfaces. */
const proxyInterface = { "com.docker.network.endpoint.ifname": "https0" };

const plain = (cidr: string): string => cidr.split("/")[0] ?? "";

/** The task's IPv4 addresses outside ingress, and their broadcast addresses. See `ServiceBinding.localAddresses`. */
function localAddressesOf(task: Task): string[] {
  return task.networks
    .flatMap(({ network, addresses }) => (network && !isIngress(network) ? addresses : []))
    .flatMap((cidr) => parseCidr(cidr) ?? [])
    .filter(({ ip }) => ip.family === 4)
    .flatMap(({ ip, subnet }) => [ip, { ...ip, value: lastOf(subnet) }].map(formatIp));
}

function bindingOf(task: Task, attachment: NetworkAttachment, networkId: string, ingress: boolean): ServiceBinding {
  const vip = task.endpoint?.virtualIps.find((entry) => entry.networkId === networkId)?.addr ?? "";
  const ports = ingress ? (task.endpoint?.ports ?? []) : [];
  const localAddresses = ingress ? [...new Set(localAddressesOf(task))] : [];
  const masquerade = labelValue(task.serviceAnnotations?.labels, "skein.mesh") === "masquerade";
  const mode = labelValue(task.serviceAnnotations?.labels, "skein.balance");
  const balance = mode === "random" ? undefined : mode;
  return {
    id: task.serviceId,
    name: task.serviceAnnotations?.name ?? "",
    vip: plain(vip),
    aliases: isProxyNetwork(attachment.network?.spec?.annotations?.labels) ? [] : [...attachment.aliases],
    ingressPorts: ports
      .filter((port) => port.publishMode === PortConfig_PublishMode.INGRESS)
      .map((port) => ({
        name: port.name,
        protocol: protocolName(port),
        targetPort: port.targetPort,
        publishedPort: port.publishedPort,
        ...taskPublishOptions(task, port),
      })),
    ...(ingress && masquerade && { masquerade: true }),
    ...(balance && { balance }),
    ...(localAddresses.length > 0 && { localAddresses }),
  };
}

/**
 * The task's endpoints. Its own networks come first and ingress last, so that eth0 is a network the user named.
 * bridge and host are not among them: they are chosen by the container's network mode.
 */
export function taskAttachments(task: Task, loadBalancers: ReadonlyMap<string, string>): TaskAttachment[] {
  const own: TaskAttachment[] = [];
  const ingress: TaskAttachment[] = [];
  const proxy: TaskAttachment[] = [];
  const seen = new Set<string>();
  for (const attachment of task.networks) {
    const { network } = attachment;
    // A spec may name a network twice. The managers then allocate two addresses, and Docker nodes use one.
    if (!network || isPredefined(network) || seen.has(network.id)) continue;
    seen.add(network.id);
    const spec = toNetworkSpec(network);
    const addresses = attachment.addresses;
    const ipv4 = addresses.find((address) => !address.includes(":"));
    const ipv6 = addresses.find((address) => address.includes(":"));
    const lbAddress = loadBalancers.get(network.id);
    const onIngress = isIngress(network);
    const onProxyNetwork = isProxyNetwork(spec.labels);
    (onIngress ? ingress : onProxyNetwork ? proxy : own).push({
      network: spec,
      ...(lbAddress !== undefined && { lbAddress }),
      request: {
        name: taskContainerName(task),
        aliases: [],
        ...(ipv4 !== undefined && { ipv4 }),
        ...(ipv6 !== undefined && { ipv6 }),
        driverOptions: { ...(onProxyNetwork && proxyInterface), ...attachment.driverAttachmentOpts },
        ...(task.serviceId !== "" && { service: bindingOf(task, attachment, network.id, onIngress) }),
      },
    });
  }
  if (predefinedNetwork(task) === "host") refuseOthers([...own, ...proxy], ingress);
  return [...own, ...ingress, ...proxy];
}

/** Rejects other networks in addition to the host network. Docker has a different message for ingress. */
function refuseOthers(own: readonly TaskAttachment[], ingress: readonly TaskAttachment[]): void {
  if (own.length > 0) {
    throw invalid(
      "container sharing network namespace with another container or host cannot be connected to any other network",
    );
  }
  if (ingress.length > 0) {
    throw invalid("container cannot be disconnected from host network or connected to host network");
  }
}

/** Name of the predefined network that the task is to use ("bridge", "host"), if it names one. */
export function predefinedNetwork(task: Task): string | undefined {
  const found = task.networks.find((attachment) => attachment.network && isPredefined(attachment.network));
  return found?.network?.spec?.annotations?.name;
}
