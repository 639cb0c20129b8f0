/**
 * Computes the policy labels that `skein policy suggest` prints, which allow the observed flows. Pure.
 *
 * Existing labels are only extended, and a flow that policy already refused is never suggested. The labels of a
 * direction (`from` or `to`) that was not recorded stay unchanged.
 */
import { parseIp } from "../../base/net/address.ts";
import { HTTPS_PROXY } from "../../base/net/https-labels.ts";
import { parseDestination } from "../../base/policy/destinations.ts";
import { type Flow, type FlowReport, hasPorts, isWorkload, partyName, portName } from "../../base/policy/flows.ts";
import { absoluteCaller, callerOf, relativeCaller } from "../../base/policy/identity.ts";
import { formatPorts, POLICY_PREFIX } from "../../base/policy/labels.ts";
import { judge, mayResolve, type PolicySubject, serviceSubject } from "../../base/policy/verdict.ts";
import { MAX_PORTS } from "./day.ts";
import type { PolicySuggestion, SuggestedService } from "./types.ts";

type Labels = Readonly<Record<string, string>>;
type Direction = "from" | "to";

/** Keeps a port scan from filling the suggested stack file with comments. */
const MAX_NOTES = 20;

interface StackService {
  readonly name: string;
  readonly labels: Labels;
}

export function suggestPolicy(stack: string, services: readonly StackService[], report: FlowReport): PolicySuggestion {
  const sorted = services.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  return { stack, services: sorted.map((service) => suggestFor(stack, service, report)), warnings: report.warnings };
}

/** Extends one service's labels by the flows that passed, and then notes the flows that the result does not allow. */
function suggestFor(stack: string, service: StackService, report: FlowReport): SuggestedService {
  const current = serviceSubject(service.name, service.labels);
  const name = callerOf(current.workload).slice(stack.length + 1);
  const periods = report.periods.filter((period) => period.service === service.name);
  const labels: Record<string, string> = {};
  const notes: string[] = [];
  const unnamed: Flow[] = [];
  const observed = new Map<Direction, Flow[]>();
  for (const direction of ["from", "to"] as const) {
    const peers = new Map(current.policy[direction].map(({ label, text }) => [label, new Set(text.split(", "))]));
    if (periods.some((period) => period.direction === direction)) {
      const flows = withoutScans(flowsOf(service.name, direction, report));
      observed.set(direction, flows);
      for (const flow of flows) {
        const rule = hasPassed(flow) && !allows(current, direction, flow) && ruleFor(stack, direction, flow);
        if (!rule) continue;
        peers.set(rule.label, (peers.get(rule.label) ?? new Set()).add(rule.peer));
        if (direction === "to" && flow.callee.kind === "address") unnamed.push(flow);
      }
      if (peers.size === 0) peers.set(POLICY_PREFIX + direction, new Set());
    } else notes.push(`${direction === "from" ? "inbound" : "outside"} connections were not recorded`);
    for (const [label, all] of [...peers].sort(([a], [b]) => a.localeCompare(b, "en", { numeric: true }))) {
      all.delete("none");
      labels[label] = [...all].sort().join(", ") || "none";
    }
  }
  const suggested = serviceSubject(service.name, { ...service.labels, ...labels });
  for (const [direction, flows] of observed) {
    for (const flow of flows) if (!allows(suggested, direction, flow)) notes.push(noteOn(direction, flow));
  }
  const caveatOn = ({ callee }: Flow) =>
    `no lookup of ${callee.name} was recorded: if the application resolves a name to it, list that name instead`;
  // A count of 0 marks a connection that was opened before the recording began, so its DNS lookup was missed too.
  notes.push(...unnamed.filter(({ count }) => count === 0).map(caveatOn));
  const caveats = [...new Set(unnamed.map(caveatOn))].filter((caveat) => !notes.includes(caveat)).slice(0, MAX_NOTES);
  const distinct = [...new Set(notes)];
  const more =
    distinct.length > MAX_NOTES ? [`and ${distinct.length - MAX_NOTES} more: see skein flows ${service.name}`] : [];
  const first = Math.min(...periods.map((period) => period.first));
  const last = Math.max(...periods.map((period) => period.last));
  return {
    name,
    ...(periods.length > 0 && { period: { first, last } }),
    labels,
    notes: [...distinct.slice(0, MAX_NOTES), ...more],
    caveats,
  };
}

const hasPassed = ({ verdict }: Flow): boolean => verdict !== "refused" && verdict !== "dropped";
const peerOf = (direction: Direction, flow: Flow) => (direction === "from" ? flow.caller : flow.callee);

/**
 * Returns a service's flows in one direction, with the flows that passed first. Omits packets of a workload that were
 * dropped while it was still unknown, because its retries appear as allowed or refused flows.
 */
function flowsOf(service: string, direction: Direction, { flows }: FlowReport): Flow[] {
  const own = flows.filter((flow) => {
    const party = direction === "from" ? flow.callee : flow.caller;
    // `from` labels do not apply on the HTTPS proxy's network.
    if (flow.network === HTTPS_PROXY) return false;
    if (flow.verdict === "dropped" && isWorkload(flow.caller)) return false;
    // "others" merges the parties beyond the log's limit, so it may include this service.
    const isIt = (party.kind === "service" && party.name === service) || party.kind === "others";
    return isIt && (flow.network === "") === (direction === "to");
  });
  return [...own.filter(hasPassed), ...own.filter((flow) => !hasPassed(flow))];
}

/**
 * Removes what looks like a port scan. If a peer exceeded the log's limit on ports, which a flow with port 0 indicates,
 * only the ports that it used more than once or still has open are kept.
 */
function withoutScans(flows: readonly Flow[]): Flow[] {
  const pairOf = (flow: Flow) =>
    [partyName(flow.caller), partyName(flow.callee), flow.protocol, flow.verdict].join(" ");
  const scans = new Set(flows.filter(({ port }) => port === 0).map(pairOf));
  return flows.filter((flow) => flow.port === 0 || flow.count !== 1 || !scans.has(pairOf(flow)));
}

/** Whether one of the subject's labels allows the flow. */
function allows(subject: PolicySubject, direction: Direction, flow: Flow): boolean {
  const { caller, callee, protocol } = flow;
  if (subject.policy[direction].length === 0) return false;
  if (protocol === "dns") return mayResolve(subject.policy, callee.name);
  const port = hasPorts(protocol) ? { protocol, port: flow.port } : { protocol };
  const network = { name: flow.network, labels: {} };
  const { verdict } =
    direction === "from"
      ? judge({ caller: isWorkload(caller) ? caller : undefined, callee: subject, network, port })
      : judge({ caller: subject, address: parseIp(callee.name), names: [callee.name], port });
  // `internet` excludes private destinations, which `judge` cannot always recognize. An "audited" verdict shows that
  // the kernel did not match the flow to `internet`, so another peer in the labels must allow it.
  const isByInternet = direction === "to" && flow.verdict === "audited" && !namesIt(subject, flow);
  return verdict === "allowed" && !isByInternet;
}

/** Whether a `to` label allows the flow by something other than `internet`. */
function namesIt({ workload, policy }: PolicySubject, { callee, protocol, port }: Flow): boolean {
  const to = policy.to.map((rule) => ({ ...rule, peers: rule.peers.filter(({ kind }) => kind !== "internet") }));
  const call = { caller: { workload, policy: { ...policy, to } }, address: parseIp(callee.name), names: [callee.name] };
  return judge({ ...call, port: hasPorts(protocol) ? { protocol, port } : { protocol: "ping" } }).verdict === "allowed";
}

/** Returns the label and the peer that would allow exactly this flow, or undefined if no label can express it. */
function ruleFor(stack: string, direction: Direction, flow: Flow): { label: string; peer: string } | undefined {
  const { protocol, port } = flow;
  const party = peerOf(direction, flow);
  // Names such as those of SRV records have no address, so the label allows only the lookup.
  if (protocol === "dns" && party.name.startsWith("_") && flow.caller.kind !== "others")
    return parseDestination(party.name) && { label: `${POLICY_PREFIX}53/udp.to`, peer: party.name };
  if (!hasPorts(protocol) || port === 0 || peerOf(direction === "from" ? "to" : "from", flow).kind === "others")
    return undefined;
  const label = `${POLICY_PREFIX}${formatPorts({ protocol, first: port, last: port })}.${direction}`;
  if (direction === "to") return parseDestination(party.name) && { label, peer: party.name };
  const peer = isWorkload(party) ? relativeCaller(callerOf(party), stack) : "";
  return absoluteCaller(peer, stack) === undefined ? undefined : { label, peer };
}

function noteOn(direction: Direction, flow: Flow): string {
  const peer = peerOf(direction, flow);
  const what = `not allowed: ${portName(flow)} ${direction} ${partyName(peer)}`;
  if (!hasPassed(flow)) return `${what}, which policy already refused`;
  if (flow.caller.kind === "others" || flow.callee.kind === "others") return `${what}: too many flows to record each`;
  if (flow.protocol === "dns") return `${what}, which was looked up but not connected to`;
  if (!hasPorts(flow.protocol)) return `${what}: only ${POLICY_PREFIX}${direction} would, for every port`;
  if (flow.port === 0) return `${what}: more than ${MAX_PORTS} ports, a scan or a range; those used once are left out`;
  return direction === "from" ? `${what}: only * matches a caller without a name` : `${what}: no label can name it`;
}
