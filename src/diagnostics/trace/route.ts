/**
 * Works out what to probe: resolves the destination as the source does, and finds the host of each address.
 *
 * The result is a route. It has one "way" for each address that a connection may end at, such as each task of a
 * service. Its "front" is the virtual IP or node address that distributes connections among the ways.
 */
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { STACK_LABEL } from "../../base/policy/identity.ts";
import {
  HOST_PLACE,
  type PlannedWay,
  type SourcePlan,
  type TracedNetwork,
  type TracedPort,
} from "../../network/trace/protocol.ts";
import { networkIdsOf } from "../../swarm/policy/specs.ts";
import { nameOf, nodeNameOf } from "../../swarm/status/names.ts";
import type { TraceNode } from "./agents.ts";
import type { TraceDestination } from "./destination.ts";
import {
  addressOn,
  isRunning,
  networkNamesOf,
  nodeIdAt,
  noTask,
  type SwarmDirectory,
  servicesCalled,
  shortName,
  taskLabel,
  tasksNamed,
} from "./directory.ts";
import { composeAdvice, isComposeService } from "../../swarm/specs/compose-services.ts";
import { listOf } from "./listeners.ts";
import type { TraceScope, TraceSource } from "./scope.ts";
import { broken, type TraceStep, type TraceVerdict } from "./types.ts";
import { shellWord } from "../../base/quoting.ts";

export interface RoutedWay extends PlannedWay {
  /** Undefined outside the swarm. */
  readonly node: TraceNode | undefined;
  readonly via: TracedNetwork | undefined;
}

export interface TraceRoute {
  readonly source: TraceSource;
  readonly steps: readonly TraceStep[];
  readonly ways: readonly RoutedWay[];
  /** The virtual IP or the node's address that leads to the ways; "" if they are addressed directly. */
  readonly front: string;
  /** The published port at `front`. */
  readonly entry?: { readonly node: TraceNode; readonly port: TracedPort & { readonly isCompose: boolean } };
  /** The data path address and port of the host at which the VXLAN tunnels to the targets begin. */
  readonly tunnel: { readonly dataPath: string; readonly port: number };
  readonly notes: readonly string[];
}

/** A trace that ends before any probe is sent. */
export interface DeadEnd {
  readonly steps: readonly TraceStep[];
  readonly verdict: TraceVerdict;
}

export function routeWay(
  { swarm, nodes }: TraceScope,
  way: PlannedWay,
  here: TraceNode,
  via: TracedNetwork | undefined,
): RoutedWay {
  const nodeId =
    swarm && way.host !== ""
      ? (swarm.task(way.name.split(".").at(-1) ?? "")?.nodeId ?? nodeIdAt(swarm, way.network, way.address))
      : undefined;
  const remote = () => (nodeId ? nodes.byId(nodeId) : nodes.byAddress(way.host));
  const node = way.place === "" ? undefined : way.host === "" ? here : remote();
  const name = shortName(swarm, way.name);
  const steps = way.steps.map((step) => ({ ...step, what: step.what.replace(way.name, () => name) }));
  return { ...way, name: name || way.address, steps, node, via };
}

export function planFrom(
  { swarm, signal }: TraceScope,
  { node, place, name }: TraceSource,
  { host: to, port, protocol }: TraceDestination,
  isIpv6 = false,
): Promise<SourcePlan> {
  if (!node.agent) throw new Error(node.why);
  const hosts = Object.fromEntries(
    swarm?.nodes().map((swarmNode) => [swarmNode.status?.addr ?? "", nodeNameOf(swarmNode)]) ?? [],
  );
  return node.agent.plan({ place, from: name, to, hosts, isIpv6, port, isUdp: protocol === "udp" }, signal);
}

/** Plans the path to a name or an address. A manager also accepts the names of tasks, which DNS does not know. */
export async function planTo(
  scope: TraceScope,
  source: TraceSource,
  to: TraceDestination,
): Promise<SourcePlan | DeadEnd> {
  const { swarm } = scope;
  const { host } = to;
  const named = swarm && tasksNamed(swarm, host);
  if (!swarm || !named) return await planFrom(scope, source, to);
  const { networks } = await planFrom(scope, source, { ...to, host: "" });
  const byId = swarm.task(host);
  const label = byId ? taskLabel(swarm, byId) : host;
  const apart = otherNetwork(swarm, source, networks, named.service, label);
  const task = named.tasks.find(isRunning);
  const address = task && networks.flatMap(({ id }) => addressOn(task, id) ?? [])[0];
  if (apart || !address) return { steps: [], verdict: apart ?? noTask(swarm, named.service, label, named.tasks) };
  const plan = await planFrom(scope, source, { ...to, host: address });
  return {
    ...plan,
    steps: [{ where: scope.nodes.self.name, what: `task ${label} has ${address}`, ok: true }, ...plan.steps],
  };
}

export function directRoute(scope: TraceScope, source: TraceSource, plan: SourcePlan): TraceRoute {
  const ways = plan.ways.map((way) =>
    routeWay(
      scope,
      way,
      source.node,
      plan.networks.find(({ id }) => id === way.network),
    ),
  );
  const tunnel = { dataPath: plan.host.dataPath, port: plan.host.dataPathPort };
  return {
    source: { ...source, place: plan.place },
    steps: plan.steps,
    ways,
    front: plan.vip,
    tunnel,
    notes: [...plan.notes, ...standInNote(scope, plan)],
  };
}

/** The probes to a Compose project's service arrive even if all its tasks are still starting. */
function standInNote({ swarm }: TraceScope, plan: SourcePlan): string[] {
  const service = swarm?.services().find((candidate) => nameOf(candidate) === plan.service);
  if (!swarm || !service || !isComposeService(service)) return [];
  if (swarm.tasks().some((task) => task.serviceId === service.id && isRunning(task))) return [];
  return [`connections go to starting tasks, because ${noTask(swarm, service).sentence}`];
}

/** The verdict for a source and a target that have no network in common. */
export function apartVerdict(
  source: TraceSource,
  own: readonly string[],
  target: string,
  theirs: readonly string[],
  remedy: string,
) {
  const on = (names: readonly string[]) =>
    names.length === 0
      ? "no network with service discovery"
      : `${names.length > 1 ? "networks" : "network"} ${listOf(names)}`;
  const here = source.place === HOST_PLACE ? "the host's network" : on(own);
  const problem = `${target} is on ${on(theirs)}, but ${source.name} is on ${here}`;
  // The remedy is conditional, because stacks often use separate networks to isolate services on purpose.
  return broken("other-network", problem, `if they are meant to communicate, ${remedy}`);
}

function otherNetwork(
  swarm: SwarmDirectory,
  source: TraceSource,
  own: readonly TracedNetwork[],
  service: Service,
  label: string,
) {
  if (networkIdsOf(service.spec).some((id) => own.some((network) => network.id === id))) return undefined;
  const theirs = networkNamesOf(swarm, service);
  const caller = swarm.service(source.service ?? "");
  const attach = (member: Service, network: string) =>
    isComposeService(member)
      ? composeAdvice(`add the network ${network} to the \`networks\` of ${nameOf(member)}`)
      : `run \`docker service update --network-add ${shellWord(network)} ${nameOf(member)}\``;
  const remedy = !theirs[0]
    ? attach(service, own.find(({ driver }) => driver === "overlay")?.name ?? "NETWORK")
    : caller
      ? attach(caller, theirs[0])
      : source.place === HOST_PLACE
        ? "connect to a published port instead"
        : `run \`docker network connect ${shellWord(theirs[0] ?? "NETWORK")} ${shellWord(source.name)}\``;
  return apartVerdict(
    source,
    own.map(({ name }) => name),
    label,
    theirs,
    remedy,
  );
}

/** Explains from the swarm's state why a service's name or virtual IP leads nowhere. */
export function explainService(
  { swarm }: TraceScope,
  source: TraceSource,
  plan: SourcePlan,
  name: string,
): TraceVerdict | undefined {
  // A service of the source's own stack hides the others of that name.
  const isOwn = ({ spec }: Service) => Number(spec?.annotations?.labels[STACK_LABEL] === plan.stack);
  const called = (swarm ? servicesCalled(swarm, plan.service || name) : []).sort((a, b) => isOwn(b) - isOwn(a));
  const verdicts = called.map(
    (service) => swarm && otherNetwork(swarm, source, plan.networks, service, nameOf(service)),
  );
  const near = called[verdicts.indexOf(undefined)];
  return swarm && near ? noTask(swarm, near) : verdicts[0];
}
