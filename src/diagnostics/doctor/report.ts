/** Runs the doctor's checks on the collected facts and assembles the report. Pure. */
import { shown } from "../../base/text.ts";
import { worstLevel } from "../health/cause-order.ts";
import { copyFindings } from "../health/copy-findings.ts";
import { distinctFindings, hostFindings } from "../health/findings.ts";
import { httpsFindings } from "../health/https-findings.ts";
import { doctorKinds } from "../health/kinds.ts";
import { type SwarmSnapshot, serviceStates, storeFindings, swarmFindings } from "../health/swarm-findings.ts";
import type { CheckName, Finding } from "../health/types.ts";
import { countServices, type ServiceCounts } from "../rows/degraded.ts";
import { checkDns, checkForwardingProbes } from "./container-checks.ts";
import { checkNames, checkTitles, type DoctorFacts, type UncheckedNode } from "./facts.ts";
import { checkDisks, checkKernel, checkPackages } from "./host-checks.ts";
import { checkGossip, checkManagerPort } from "./network-checks.ts";
import { checkDataPath, checkMtu } from "./path-checks.ts";
import { checkListeners, checkServices, checkVolumes } from "./service-checks.ts";
import { checkCertificates, checkClocks, checkNodes, checkQuorum, checkVersions } from "./swarm-checks.ts";
import type { CheckOutcome, CheckResult, DoctorReport } from "./types.ts";

const hostsOf = ({ checked }: DoctorFacts) => checked.map(({ subject, facts }) => ({ subject, ...facts }));

const checks: Record<CheckName, (facts: DoctorFacts, counts: ServiceCounts) => CheckOutcome> = {
  nodes: checkNodes,
  quorum: checkQuorum,
  "manager-port": checkManagerPort,
  gossip: checkGossip,
  "data-path": checkDataPath,
  mtu: checkMtu,
  forwarding: checkForwardingProbes,
  dns: checkDns,
  certificates: checkCertificates,
  clocks: checkClocks,
  disks: checkDisks,
  versions: checkVersions,
  services: checkServices,
  listeners: checkListeners,
  volumes: checkVolumes,
  kernel: (facts) => checkKernel(hostsOf(facts)),
  packages: (facts) => checkPackages(hostsOf(facts)),
  host: () => ({ findings: [], observed: "conntrack, firewalld, foreign VXLAN packets, stored state" }),
};

const outsideSwarm: readonly CheckName[] = ["forwarding", "dns", "disks", "listeners", "kernel", "packages", "host"];

const uncheckedNotes: Partial<Record<UncheckedNode["reason"], string>> = {
  docker: "Checked only from other nodes, because they run Docker",
  older: "Checked only from other nodes, because they run another version of Skein",
  late: "Checked only from other nodes, because the time ran out",
};

/**
 * Returns the findings that need no probes, which `docker info` lists too, and the number of healthy services. The
 * nodes' own findings precede the manager's, because they have more detail and the first of two duplicates is kept.
 */
function trackedState({ checked, swarm, manager, at }: DoctorFacts): { tracked: Finding[]; counts: ServiceCounts } {
  const own = checked.flatMap(({ subject, facts: { problems } }) =>
    // A manager's view of the whole swarm says more about gossip than each node's list of dead members.
    hostFindings(subject, swarm ? problems.filter(({ check }) => check !== "gossip") : problems),
  );
  const ofStore = storeFindings(manager?.warnings ?? []);
  if (!swarm) return { tracked: [...own, ...ofStore], counts: countServices([]) };
  const nodes = new Map(swarm.nodes.map((node) => [node.id, node]));
  const snapshot: SwarmSnapshot = {
    node: (id) => nodes.get(id),
    nodes: () => [...swarm.nodes],
    services: () => [...swarm.services],
    tasks: () => [...swarm.tasks],
    networks: () => [...swarm.networks],
    cluster: () => swarm,
  };
  const services = serviceStates(snapshot, { moves: swarm.moves ?? [], pins: swarm.pins ?? [] }, at);
  const tracked = [
    ...own,
    ...swarmFindings(snapshot, services),
    ...copyFindings(swarm.nodes, swarm.pins ?? []),
    ...(swarm.undeliveredAlerts ?? []),
    ...(swarm.https ? httpsFindings(swarm.https) : []),
    ...(swarm.siteErrors ?? []),
    ...ofStore,
  ];
  return { tracked, counts: countServices(services) };
}

export function reportOf(facts: DoctorFacts): DoctorReport {
  const names = facts.scope === "host" ? outsideSwarm : checkNames;
  const { tracked, counts } = trackedState(facts);
  const outcomes = names.map((check): [CheckName, CheckOutcome] => {
    const outcome = checks[check](facts, counts);
    return [
      check,
      { ...outcome, findings: [...tracked.filter((finding) => finding.check === check), ...outcome.findings] },
    ];
  });
  const notes = [...Map.groupBy(facts.unchecked, ({ reason }) => reason)].flatMap(([reason, nodes]) => {
    const note = uncheckedNotes[reason];
    return note ? `${note}: ${shown(nodes.map(({ subject }) => subject.name))}.` : [];
  });
  if (facts.scope === "node") notes.push("Only this node was checked. A manager with quorum checks the whole swarm.");
  return assembleReport(facts, outcomes, [...notes, ...hostAdvice(facts)]);
}

/**
 * Returns advice on the hosts' setup. Hosts are usually set up alike, so each note appears once and lists its hosts.
 */
function hostAdvice({ checked }: DoctorFacts): string[] {
  const advice = checked.flatMap(({ subject, facts: { problems } }) =>
    problems
      .filter(({ check, level, code }) => check === "host" && level === "info" && code in doctorKinds)
      .map(({ text, remedy }) => ({ name: subject.name, note: `${text}. ${remedy}` })),
  );
  return [...Map.groupBy(advice, ({ note }) => note)].map(
    ([note, hosts]) => `${shown(hosts.map(({ name }) => name))}: ${note}`,
  );
}

export function assembleReport(
  { scope, host, at }: Pick<DoctorReport, "scope" | "host" | "at">,
  outcomes: readonly (readonly [CheckName, CheckOutcome])[],
  notes: readonly string[] = [],
): DoctorReport {
  const findings = distinctFindings(outcomes.flatMap(([, outcome]) => outcome.findings));
  const results = outcomes.map(([check, { observed, skipped, isImpaired }]): CheckResult => {
    const otherwise = isImpaired ? "warn" : observed ? "ok" : "skipped";
    const status = worstLevel(findings.filter((found) => found.check === check)) ?? otherwise;
    return { check, title: checkTitles[check], status, detail: observed || (skipped ?? "") };
  });
  return {
    scope,
    host,
    at,
    checks: results,
    findings,
    notes: [...notes, ...outcomes.flatMap(([, outcome]) => outcome.notes ?? [])],
  };
}
