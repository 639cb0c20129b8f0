/** `skein policy check`: resolves a caller and a destination in the swarm's state, and judges the connection. Pure. */
import type { Network, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { invalid, notFound } from "../../base/errors.ts";
import { contains, formatIp, type Ip, parseCidr, parseIp } from "../../base/net/address.ts";
import { canonicalName, isDnsName } from "../../base/policy/destinations.ts";
import { callerOf, workloadName } from "../../base/policy/identity.ts";
import { noPolicy, parsePorts } from "../../base/policy/labels.ts";
import {
  formatPort,
  judge,
  type PolicyCheck,
  type PolicyPort,
  type PolicySubject,
  type PolicyVerdict,
} from "../../base/policy/verdict.ts";
import { driverName } from "../manager/allocator/drivers.ts";
import { isSkeinNode } from "../manager/control/roles.ts";
import { isOnNode } from "../manager/tasks.ts";
import type { ControlApi } from "../types.ts";
import { networkIdsOf, subjectOf } from "./specs.ts";
import { enforcementWarnings } from "./warnings.ts";

type SwarmState = Pick<ControlApi, "services" | "networks" | "tasks" | "nodes" | "node">;

interface Party {
  readonly subject: PolicySubject;
  readonly networks: readonly Network[];
  /** Undefined for an attached container. */
  readonly service?: Service;
}

export interface PolicyQuery {
  readonly from: string;
  readonly to: string;
  readonly port: string;
}

export function checkPolicy(swarm: SwarmState, query: PolicyQuery): PolicyCheck {
  const port = parsePort(query.port);
  const caller = partyNamed(swarm, query.from, undefined);
  if (!caller) throw notFound(`service ${query.from} not found`);
  const address = parseIp(query.to);
  const callee = address ? partyAt(swarm, caller, address) : partyNamed(swarm, query.to, caller);
  const tasks = swarm.tasks().filter((task) => task.serviceId === caller.service?.id && isOnNode(task));
  const asked = { from: workloadName(caller.subject.workload), port: formatPort(port) };
  if (callee) return { ...asked, ...checkOverlay(swarm, caller, callee, port, tasks) };

  const name = canonicalName(query.to);
  if (!address && !(name.includes(".") && isDnsName(name))) throw notFound(`service ${query.to} not found`);
  const to = address ? formatIp(address) : name;
  const isHost = tasks.some(({ nodeId }) => swarm.node(nodeId)?.status?.addr === to);
  const verdict = judge({ caller: caller.subject, address, names: address ? [] : [name], isHost, port });
  const warnings = enforcementWarnings(swarm, [caller.service ?? []].flat());
  if (caller.networks.length > 0 && caller.networks.every(({ spec }) => spec?.internal)) {
    warnings.push(`${asked.from} is only on internal networks, so it has no route to ${to}`);
  }
  return { ...asked, to, ...verdict, networks: [], warnings };
}

function parsePort(text: string): PolicyPort {
  if (text === "ping") return { protocol: "ping" };
  const ports = parsePorts(text);
  if (!ports || ports.first !== ports.last) throw invalid(`invalid port '${text}': must be like 5432, 53/udp or ping`);
  return { protocol: ports.protocol, port: ports.first };
}

const permissiveness = { allowed: 0, audited: 1, refused: 2 };

function checkOverlay(swarm: SwarmState, caller: Party, callee: Party, port: PolicyPort, tasks: readonly Task[]) {
  const [from, to] = [workloadName(caller.subject.workload), workloadName(callee.subject.workload)];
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
  const needsIdentity = best.verdict === "allowed" && shared.every((one) => on(one, false).verdict === "refused");
  if (needsIdentity && tasks.some(({ nodeId }) => !isSkeinNode(swarm.node(nodeId)))) {
    warnings.push(`tasks of ${from} on Docker nodes match only the caller *, so they are refused`);
  }
  return { to, verdict: best.verdict, label: best.label, reason: best.reason, networks, warnings };
}

const overlays = (swarm: SwarmState): Network[] =>
  swarm.networks().filter(({ spec }) => driverName(spec) === "overlay" && !spec?.ingress);

function partyOf(swarm: SwarmState, service: Service): Party {
  const ids = networkIdsOf(service.spec);
  return { subject: subjectOf(service), networks: overlays(swarm).filter(({ id }) => ids.includes(id)), service };
}

/** Managers do not know the names of attached containers, so one is assumed to be on every attachable network. */
const containerParty = (swarm: SwarmState, name: string): Party => ({
  subject: { workload: { kind: "container", name }, policy: noPolicy },
  networks: overlays(swarm).filter(({ spec }) => spec?.attachable),
});

/** Accepts what a label accepts, a service's full name or ID, and a short name that only one stack has. */
function partyNamed(swarm: SwarmState, text: string, relativeTo: Party | undefined): Party | undefined {
  if (/^container:./.test(text)) return containerParty(swarm, text.slice("container:".length));
  const near = relativeTo?.subject.workload;
  const services = swarm.services().map((service) => ({ service, caller: callerOf(subjectOf(service).workload) }));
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
  const task = swarm.tasks().find((one) => isOnNode(one) && one.networks.some(({ addresses }) => addresses.some(isIt)));
  const service = swarm
    .services()
    .find(({ id, endpoint }) => id === task?.serviceId || endpoint?.virtualIps.some(({ addr }) => isIt(addr)));
  const party = service ? partyOf(swarm, service) : task && containerParty(swarm, formatIp(address));
  if (!party) throw notFound(`no task has address ${formatIp(address)} on network ${network.spec?.annotations?.name}`);
  return { ...party, networks: [network] };
}
