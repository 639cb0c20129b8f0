/** Makes the report from the facts. Pure. */
import { shown } from "../../swarm/manager/overlay/overlay-support.ts";
import { hostFindings } from "../watch/findings.ts";
import type { CheckName, Finding } from "../watch/types.ts";
import { checkNames, checkTitles, type DoctorFacts, type UncheckedNode } from "./facts.ts";
import { checkDisks, checkKernel, checkPackages } from "./host-checks.ts";
import { checkDataPath, checkGossip, checkManagerPort, checkMtu } from "./network-checks.ts";
import { checkListeners, checkServices, checkVolumes } from "./service-checks.ts";
import { checkCertificates, checkClocks, checkNodes, checkQuorum, checkVersions } from "./swarm-checks.ts";
import type { CheckOutcome, CheckResult, DoctorReport } from "./types.ts";

const hostsOf = ({ checked }: DoctorFacts) => checked.map(({ subject, facts }) => ({ subject, ...facts }));

const checks: Record<CheckName, (facts: DoctorFacts) => CheckOutcome> = {
  nodes: checkNodes,
  quorum: checkQuorum,
  "manager-port": checkManagerPort,
  gossip: checkGossip,
  "data-path": checkDataPath,
  mtu: checkMtu,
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

const outsideSwarm: readonly CheckName[] = ["disks", "listeners", "kernel", "packages", "host"];

const uncheckedNotes: Partial<Record<UncheckedNode["reason"], string>> = {
  docker: "Checked only from other nodes, because they run Docker",
  older: "Checked only from other nodes, because they run another version of Skein",
  late: "Checked only from other nodes, because the time ran out",
};

export function reportOf(facts: DoctorFacts): DoctorReport {
  const names = facts.scope === "host" ? outsideSwarm : checkNames;
  const known = facts.checked.flatMap(({ subject, facts: { problems } }) => {
    // A manager's view of the whole swarm says more about gossip than each node's list of dead members.
    const relevant = problems.filter(({ check }) => !(check === "gossip" && facts.swarm));
    return hostFindings(subject, relevant);
  });
  const outcomes = names.map((check): [CheckName, CheckOutcome] => {
    const outcome = checks[check](facts);
    return [check, { ...outcome, findings: [...known.filter((one) => one.check === check), ...outcome.findings] }];
  });
  const notes = [...Map.groupBy(facts.unchecked, ({ reason }) => reason)].flatMap(([reason, nodes]) => {
    const note = uncheckedNotes[reason];
    return note ? `${note}: ${shown(nodes.map(({ subject }) => subject.name))}.` : [];
  });
  if (facts.scope === "node") notes.push("Only this node was checked. A manager with quorum checks the whole swarm.");
  return assemble(facts, outcomes, notes);
}

export function assemble(
  { scope, host, at }: Pick<DoctorReport, "scope" | "host" | "at">,
  outcomes: readonly (readonly [CheckName, CheckOutcome])[],
  notes: readonly string[] = [],
): DoctorReport {
  // Of two findings with one id, the first is the host's own and has more detail.
  const byId = new Map<string, Finding>();
  for (const one of outcomes.flatMap(([, { findings }]) => findings)) if (!byId.has(one.id)) byId.set(one.id, one);
  const findings = [...byId.values()].sort((a, b) => Number(b.level === "bad") - Number(a.level === "bad"));
  const results = outcomes.map(([check, { observed, skipped }]): CheckResult => {
    const status = findings.find((one) => one.check === check)?.level ?? (observed ? "ok" : "skipped");
    return { check, title: checkTitles[check], status, detail: observed || (skipped ?? "") };
  });
  return {
    scope,
    host,
    at,
    checks: results,
    findings,
    notes: [...notes, ...outcomes.flatMap(([, one]) => one.notes ?? [])],
  };
}
