/** Routes a trace to an address of a node: through a published port, or to the host itself. */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { PortConfig_Protocol, PortConfig_PublishMode } from "#proto/docker/swarmkit/types_pb.js";
import { contains, parseCidr, parseIp } from "../../base/net/address.ts";
import { HOST_PLACE, type PlannedWay } from "../../network/trace/protocol.ts";
import { nameOf } from "../../swarm/status/names.ts";
import { lanAddressOf } from "../../swarm/status/nat.ts";
import { type TraceNode, whyFailed } from "./agents.ts";
import { portLabel, type TraceDestination } from "./destination.ts";
import { isRunning, noTask, serviceNamed } from "./directory.ts";
import { composeAdvice, isComposeService } from "../../swarm/specs/compose-services.ts";
import { listOf } from "./listeners.ts";
import { type DeadEnd, routeWay, type TraceRoute } from "./route.ts";
import type { TraceScope } from "./scope.ts";
import { nodeNamed } from "./sources.ts";
import { broken } from "./types.ts";

const portsOf = (service: Service, protocol: string) =>
  (service.endpoint?.ports ?? []).filter((port) => PortConfig_Protocol[port.protocol].toLowerCase() === protocol);

async function addressOf({ swarm, signal }: TraceScope, node: TraceNode): Promise<string> {
  const member = swarm?.node(node.id);
  const known = member && (lanAddressOf(member) ?? member.status?.addr);
  if (known && known !== "0.0.0.0") return known;
  const { host } = (await node.agent?.ports({ name: "", port: 0, protocol: "icmp" }, signal)) ?? {};
  return host?.dataPath || host?.addresses[0] || "127.0.0.1";
}

/**
 * Finds the node and address at which a client outside the swarm would reach the destination, which may name a node, or
 * a service or container that publishes a port. Returns undefined for any other destination.
 */
export async function findEntry(
  scope: TraceScope,
  to: TraceDestination,
): Promise<{ node: TraceNode; to: TraceDestination } | DeadEnd | undefined> {
  const { swarm, nodes, signal } = scope;
  const at = async (node: TraceNode, more: Partial<TraceDestination> = {}) => ({
    node,
    to: { ...to, host: await addressOf(scope, node), ...more },
  });
  const node = to.host === "" ? nodes.self : nodeNamed(scope, to.host);
  if (node) return await at(node);
  if (parseIp(to.host)) return undefined;

  const protocols = to.protocol === "icmp" ? (["tcp", "udp"] as const) : [to.protocol];
  const service = swarm && serviceNamed(swarm, to.host);
  const candidates: (Pick<TraceDestination, "port" | "protocol"> & { isMesh: boolean })[] = [];
  for (const protocol of protocols) {
    if (service) {
      for (const { publishedPort: port, publishMode } of portsOf(service, protocol)) {
        if (port > 0) candidates.push({ port, protocol, isMesh: publishMode === PortConfig_PublishMode.INGRESS });
      }
    } else {
      const found = await nodes.self.agent?.ports({ name: to.host, port: 0, protocol }, signal);
      for (const { port, isMesh } of found?.ports ?? []) candidates.push({ port, protocol, isMesh });
    }
  }
  const chosen = candidates.find(({ port }) => to.port === 0 || port === to.port);
  if (!chosen) {
    const isKnown =
      service ||
      candidates.length > 0 ||
      (await nodes.self.agent?.locate({ name: to.host }, signal))?.container?.name === to.host;
    if (!isKnown) return undefined;
    const problem = `${to.host} does not publish ${to.port === 0 ? "a port" : `port ${portLabel(to)}`}`;
    const remedy =
      candidates.length > 0
        ? `connect to ${listOf(candidates.map(portLabel))}, which it publishes`
        : service && isComposeService(service)
          ? composeAdvice("add one to `ports`")
          : `add one with ${service ? "`docker service update --publish-add`" : "`docker run --publish`"}`;
    return { steps: [], verdict: broken("not-published", problem, remedy) };
  }
  const { port, protocol } = chosen;
  if (!swarm || !service) return await at(nodes.self, { port, protocol });
  const running = swarm.tasks().filter((task) => task.serviceId === service.id && isRunning(task));
  if (!running[0]) return { steps: [], verdict: noTask(swarm, service) };
  // Only a node with a task is sure to serve a port in host mode, or one with the policy "local".
  const local = await nodes.self.agent?.ports({ name: "", port, protocol }, signal);
  return await at(local?.ports[0]?.ways.length ? nodes.self : nodes.byId(running[0].nodeId), { port, protocol });
}

/**
 * Lists the other nodes at which a client may reach a service's published port. Nodes that run its tasks come first.
 */
export function otherEntries(scope: TraceScope, name: string, first: TraceNode): TraceNode[] {
  const { swarm, nodes } = scope;
  const service = swarm && name !== "" && !nodeNamed(scope, name) ? serviceNamed(swarm, name) : undefined;
  if (!swarm || !service) return [];
  const running = swarm.tasks().filter((task) => task.serviceId === service.id && isRunning(task));
  const ids = [...running.map(({ nodeId }) => nodeId), ...swarm.nodes().map(({ id }) => id)];
  return [...new Set(ids.map((id) => nodes.byId(id)))].filter((node) => node !== first);
}

/**
 * Returns the destination with `node`'s address, or undefined unless that node serves the port on all its addresses.
 */
export async function entryAt(scope: TraceScope, node: TraceNode, to: TraceDestination) {
  const found = await node.agent?.ports({ name: "", port: to.port, protocol: to.protocol }, scope.signal);
  const isServed = found?.ports.some(({ ways, addresses }) => ways.length > 0 && !addresses);
  return isServed ? { ...to, host: await addressOf(scope, node) } : undefined;
}

/**
 * Continues a route that ends at an address of `node`: to the containers behind the published port, or to the host
 * itself if the port is not published.
 */
export async function throughNode(
  scope: TraceScope,
  route: TraceRoute,
  way: PlannedWay,
  node: TraceNode,
  to: TraceDestination,
): Promise<TraceRoute | DeadEnd> {
  const { swarm, signal } = scope;
  const toHost = (target: TraceNode): TraceRoute => ({
    ...route,
    ways: [{ ...way, name: node.name, place: HOST_PLACE, network: "", node: target, via: undefined }],
  });
  if (to.protocol === "icmp" || !node.agent) return toHost(node);
  const found = await node.agent
    .ports({ name: "", port: to.port, protocol: to.protocol }, signal)
    .catch((error: unknown) => whyFailed(node, error));
  if (typeof found === "string") return toHost({ ...node, agent: undefined, why: found });
  const ip = parseIp(way.address);
  const covers = (cidr: string) => {
    const subnet = parseCidr(cidr)?.subnet;
    return ip !== undefined && subnet !== undefined && contains(subnet, ip);
  };
  const deadEnd = (verdict: DeadEnd["verdict"]) => ({ steps: route.steps, verdict });
  const port = found.ports.find(({ addresses }) => addresses?.some(covers) ?? true);
  const [elsewhere] = found.ports;
  if (!port && elsewhere) {
    const addresses = found.ports
      .flatMap((published) => published.addresses ?? [])
      .map((cidr) => cidr.replace(/\/(?:32|128)$/, ""));
    const problem = `${elsewhere.owner} publishes port ${portLabel(to)} of ${node.name} only at ${listOf(addresses) || "addresses that it does not have"}, not at ${way.address}`;
    return deadEnd(
      broken(
        "wrong-address",
        problem,
        `change ${elsewhere.isMesh ? "its skein.publish address label" : "the address in --publish"}`,
      ),
    );
  }
  if (!port || port.ways.length === 0) {
    const service = swarm
      ?.services()
      .find((candidate) => portsOf(candidate, to.protocol).some(({ publishedPort }) => publishedPort === to.port));
    const name = service ? nameOf(service) : port?.owner;
    if (name === undefined) return toHost(node);
    const isMesh =
      service &&
      portsOf(service, to.protocol).some(
        (portConfig) =>
          portConfig.publishedPort === to.port && portConfig.publishMode === PortConfig_PublishMode.INGRESS,
      );
    const runs = swarm?.tasks().some((task) => task.serviceId === service?.id && isRunning(task));
    if (swarm && service && (!runs || (isMesh && !port))) return deadEnd(noTask(swarm, service));
    const problem = `${name} has no healthy task that serves port ${portLabel(to)} of ${node.name}`;
    return deadEnd(
      broken("no-task", problem, "in host mode or with the policy local, connect to a node that runs one"),
    );
  }
  const ways = port.ways.map((way) => routeWay(scope, way, node, port.network));
  const isCompose = swarm?.services().some((owner) => nameOf(owner) === port.owner && isComposeService(owner)) ?? false;
  const leads = port.isMesh
    ? `the routing mesh of ${port.owner}: one of ${ways.length}, ${port.choice}`
    : `DNAT to ${ways[0]?.name}`;
  return {
    ...route,
    steps: [
      ...route.steps,
      ...way.steps,
      { where: node.name, what: `port ${portLabel(to)} is published: ${leads}`, ok: true },
    ],
    ways,
    front: way.address,
    entry: { node, port: { ...port, isCompose } },
    tunnel: { dataPath: found.host.dataPath, port: found.host.dataPathPort },
  };
}
