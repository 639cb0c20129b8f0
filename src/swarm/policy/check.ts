/**
 * Implements `skein policy check`. It looks up a caller and a destination in the swarm's state, and decides whether
 * network policy allows a connection between them.
 */
import type { Network, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid, notFound } from "../../base/errors.ts";
import { contains, formatIp, type Ip, parseCidr, parseIp } from "../../base/net/address.ts";
import { canonicalName, isDnsName, nonPublicSubnets } from "../../base/policy/destinations.ts";
import { callerOf, workloadName } from "../../base/policy/identity.ts";
import { noPolicy, parsePorts } from "../../base/policy/labels.ts";
import {
  formatPort,
  judge,
  type PolicyCheck,
  type PolicyPort,
  type PolicySubject,
  type PolicyVerdict,
  mayResolve,
  type OutsideCall,
} from "../../base/policy/verdict.ts";
import { driverName } from "../manager/deciding/allocator/drivers.ts";
import { isOnNode, isSkeinNode } from "../manager/common/tasks.ts";
import type { ControlApi } from "../types.ts";
import { networkIdsOf, policySubjectOf } from "./specs.ts";
import { enforcementWarnings, missingCallers } from "./warnings.ts";
import { PortConfig_Protocol } from "#proto/docker/swarmkit/types_pb.js";

type SwarmState = Pick<ControlApi, "services" | "networks" | "tasks" | "nodes" | "node">;

interface Party {
  readonly subject: PolicySubject;
  readonly networks: readonly Network[];
  /** Undefined if the party is a standalone container on an attachable network. */
  readonly service?: Service;
}

export interface PolicyQuery {
  readonly from: string;
  readonly to: string;
  readonly port: string;
}

/** An address to which one of the caller's tasks has resolved the destination. */
export interface ResolvedTarget {
  readonly address: string;
  /** The DNS names for which the task's firewall admits this address. */
  readonly names: readonly string[];
  /** Whether the address belongs to the task's host. */
  readonly isHost: boolean;
}

/**
 * Returns the caller's service if one of its tasks must resolve the destination, which is the case for a DNS name, an
 * alias or an outside address. Returns undefined if the swarm's state has to suffice.
 */
export function resolverFor(swarm: SwarmState, query: PolicyQuery): Service | undefined {
  parsePort(query.port);
  const caller = partyNamed(swarm, query.from, undefined);
  const address = parseIp(query.to);
  if (!caller || (address ? partyAt(swarm, caller, address) : /[:/]/.test(query.to))) return undefined;
  const isExact = swarm.services().some(({ id, spec }) => [id, spec?.annotations?.name].includes(query.to));
  return isExact ? undefined : caller.service;
}

/**
 * Judges the connection to each of `targets`, and returns the most permissive verdict, with warnings about the others.
 * Without targets, the destination is looked up in the swarm's state.
 */
export function checkPolicy(
  swarm: SwarmState,
  query: PolicyQuery,
  targets: readonly ResolvedTarget[] = [],
): PolicyCheck {
  const port = parsePort(query.port);
  const caller = partyNamed(swarm, query.from, undefined);
  if (!caller) throw notFound(`service ${query.from} not found`);
  const asked = { from: workloadName(caller.subject.workload), port: formatPort(port) };
  const all = targets.map((target) => ({ target, ...checkTarget(swarm, caller, query.to, port, target) }));
  const [best] = all.toSorted((a, b) => permissiveness[a.verdict] - permissiveness[b.verdict]);
  if (!best) return { ...asked, ...checkTarget(swarm, caller, query.to, port, undefined) };
  const others = all
    .filter(({ to, verdict }) => to !== best.to || verdict !== best.verdict)
    .map(({ target, to, networks, verdict, reason }) => {
      const where = networks.length > 0 ? to : target.address;
      return `the result depends on the answer: ${query.to} also resolves to ${where}, which is ${verdict}: ${reason}`;
    });
  const { target: _, ...check } = best;
  return { ...asked, ...check, warnings: [...new Set([...others, ...all.flatMap(({ warnings }) => warnings)])] };
}

function checkTarget(swarm: SwarmState, caller: Party, text: string, port: PolicyPort, target?: ResolvedTarget) {
  const address = parseIp(target?.address ?? text);
  const callee = address ? partyAt(swarm, caller, address) : partyNamed(swarm, text, caller);
  const tasks = swarm.tasks().filter((task) => task.serviceId === caller.service?.id && isOnNode(task));
  if (callee) return checkOverlay(swarm, caller, callee, port, tasks);

  const from = workloadName(caller.subject.workload);
  const literal = parseIp(text);
  const to = literal ? formatIp(literal) : canonicalName(text);
  if (!address && !(to.includes(".") && isDnsName(to))) throw notFound(`service ${text} not found`);
  const isHost = target?.isHost ?? tasks.some(({ nodeId }) => swarm.node(nodeId)?.status?.addr === to);
  const call = { caller: caller.subject, names: target?.names ?? (address ? [] : [to]), isHost, port };
  const verdict = judge({ ...call, address });
  const warnings = enforcementWarnings(swarm, [caller.service ?? []].flat());
  if (caller.networks.length > 0 && caller.networks.every(({ spec }) => spec?.internal)) {
    warnings.push(`${from} is only on internal networks, so it has no route to ${to}`);
  }
  if (!address && dependsOnAddress(call, to)) {
    warnings.push(
      `the result depends on the address of ${to}, which no task of ${from} could resolve; a public one is assumed`,
    );
  }
  return { to, ...verdict, networks: [], warnings };
}

function dependsOnAddress(call: Omit<OutsideCall, "address">, name: string): boolean {
  const { policy } = call.caller;
  const subnets = policy.to.flatMap(({ peers }) =>
    peers.flatMap((peer) => (peer.kind === "subnet" ? peer.subnet : [])),
  );
  const samples = [...subnets, ...nonPublicSubnets].map(({ family, base }) => ({ family, value: base }));
  const assumed = judge(call).verdict;
  return mayResolve(policy, name) && samples.some((address) => judge({ ...call, address }).verdict !== assumed);
}

/**
 * Warns of published ports through which the caller can still reach the callee. Policy does not apply to published
 * ports, so a refusal on the overlay network may protect nothing.
 */
function detours(swarm: SwarmState, caller: Party, callee: Party, port: PolicyPort): string[] {
  const isInside = caller.networks.length > 0 && caller.networks.every(({ spec }) => spec?.internal);
  if (!("port" in port) || isInside) return [];
  const addresses = swarm.nodes().flatMap(({ status }) => parseIp(status?.addr ?? "") ?? []);
  return (callee.service?.endpoint?.ports ?? [])
    .filter(
      (published) =>
        published.targetPort === port.port && PortConfig_Protocol[published.protocol].toLowerCase() === port.protocol,
    )
    .filter(({ publishedPort }) => {
      const call = { caller: caller.subject, port: { ...port, port: publishedPort } };
      return addresses.some((address) => judge({ ...call, address }).verdict !== "refused");
    })
    .map(({ publishedPort }) => {
      const from = workloadName(caller.subject.workload);
      const to = workloadName(callee.subject.workload);
      return `${from} can still reach ${to} through its published port ${publishedPort || "in host mode"}, to which policy does not apply`;
    });
}

function parsePort(text: string): PolicyPort {
  if (text === "ping") return { protocol: "ping" };
  const ports = parsePorts(text);
  if (!ports || ports.first !== ports.last) throw invalid(`invalid port '${text}': must be like 5432, 53/udp or ping`);
  return { protocol: ports.protocol, port: ports.first };
}

const permissiveness = { allowed: 0, audited: 1, refused: 2 };

function checkOverlay(swarm: SwarmState, caller: Party, callee: Party, port: PolicyPort, tasks: readonly Task[]) {
  const from = workloadName(caller.subject.workload);
  const to = workloadName(callee.subject.workload);
  const shared = callee.networks.filter((network) => caller.networks.includes(network));
  const on = (network: Network, isKnown = true) => {
    const { name = "", labels = {} } = network.spec?.annotations ?? {};
    const workload = isKnown ? caller.subject.workload : undefined;
    return { network: name, ...judge({ caller: workload, callee: callee.subject, network: { name, labels }, port }) };
  };
  const networks = shared.map((network) => on(network));
  const unreachable: PolicyVerdict = {
    verdict: "refused",
    label: "",
    reason: `${from} and ${to} share no overlay network`,
  };
  const [best = unreachable] = networks.toSorted((a, b) => permissiveness[a.verdict] - permissiveness[b.verdict]);
  const warnings = enforcementWarnings(swarm, [callee.service ?? []].flat());
  if (callee.service) warnings.push(...missingCallers([callee.service], swarm).flat());
  if (best.verdict === "refused") warnings.push(...detours(swarm, caller, callee, port));
  const needsIdentity =
    best.verdict === "allowed" && shared.every((network) => on(network, false).verdict === "refused");
  if (needsIdentity && tasks.some(({ nodeId }) => !isSkeinNode(swarm.node(nodeId)))) {
    warnings.push(`tasks of ${from} on Docker nodes match only the caller *, so they are refused`);
  }
  return { to, verdict: best.verdict, label: best.label, reason: best.reason, networks, warnings };
}

const overlays = (swarm: SwarmState): Network[] =>
  swarm.networks().filter(({ spec }) => driverName(spec) === "overlay" && !spec?.ingress);

function partyOf(swarm: SwarmState, service: Service): Party {
  const ids = networkIdsOf(service.spec);
  return { subject: policySubjectOf(service), networks: overlays(swarm).filter(({ id }) => ids.includes(id)), service };
}

/** Managers do not know the names of standalone containers, so this assumes a container on every attachable network. */
const containerParty = (swarm: SwarmState, name: string): Party => ({
  subject: { workload: { kind: "container", name }, policy: noPolicy },
  networks: overlays(swarm).filter(({ spec }) => spec?.attachable),
});

/**
 * Finds a party by name. The name may be written as in a policy label, or be a service's full name or ID, or a short
 * name that only one stack has.
 */
function partyNamed(swarm: SwarmState, text: string, relativeTo: Party | undefined): Party | undefined {
  if (/^container:./.test(text)) return containerParty(swarm, text.slice("container:".length));
  const near = relativeTo?.subject.workload;
  const services = swarm
    .services()
    .map((service) => ({ service, caller: callerOf(policySubjectOf(service).workload) }));
  const candidates = [
    services.filter(({ caller }) => near?.kind === "service" && caller === `${near.stack}/${text}`),
    services.filter(({ service, caller }) => [service.id, service.spec?.annotations?.name, caller].includes(text)),
    services.filter(({ caller }) => caller.endsWith(`/${text}`)),
  ];
  const [first, ...others] = candidates.find((found) => found.length > 0) ?? [];
  if (first && others.length > 0) {
    throw invalid(`service ${text} is ambiguous: ${[first, ...others].map(({ caller }) => caller).join(", ")}`);
  }
  return first && partyOf(swarm, first.service);
}

/** The service with this task address or virtual IP. Undefined if the address is outside the caller's networks. */
function partyAt(swarm: SwarmState, caller: Party, address: Ip): Party | undefined {
  const network = caller.networks.find(({ ipam }) =>
    ipam?.configs.flatMap(({ subnet }) => parseCidr(subnet) ?? []).some(({ subnet }) => contains(subnet, address)),
  );
  if (!network) return undefined;
  const isIt = (cidr: string) => parseCidr(cidr)?.ip.value === address.value;
  const task = swarm
    .tasks()
    .find((candidate) => isOnNode(candidate) && candidate.networks.some(({ addresses }) => addresses.some(isIt)));
  const service = swarm
    .services()
    .find(({ id, endpoint }) => id === task?.serviceId || endpoint?.virtualIps.some(({ addr }) => isIt(addr)));
  const party = service ? partyOf(swarm, service) : task && containerParty(swarm, formatIp(address));
  if (!party) throw notFound(`no task has address ${formatIp(address)} on network ${network.spec?.annotations?.name}`);
  return { ...party, networks: [network] };
}
