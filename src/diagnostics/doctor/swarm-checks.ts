/** The checks of membership: nodes, quorum, certificates, clocks and versions. Pure. */
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { isSkeinNode } from "../../swarm/manager/common/tasks.ts";
import { count, shown } from "../../base/text.ts";
import { type FindingSubject, finding, subjectOf, theSwarm } from "../health/findings.ts";
import type { CheckedNode, DoctorFacts } from "./facts.ts";
import type { CheckOutcome } from "./types.ts";
import { quorumOf } from "../health/swarm-findings.ts";
import { STORE_UNUSABLE } from "../../swarm/node/messages.ts";

/** etcd allocates its log in files of this size. */
const FULL_DISK_BYTES = 64_000_000;

export const needsManager: CheckOutcome = { findings: [], observed: "", skipped: "needs a manager with quorum" };

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

function span(ms: number): string {
  if (ms < 120_000) return `${Number((ms / 1000).toFixed(ms < 10_000 ? 1 : 0))} s`;
  if (ms < 2 * HOUR_MS) return `${Math.round(ms / 60_000)} min`;
  return ms < 2 * DAY_MS ? `${Math.round(ms / HOUR_MS)} h` : `${Math.round(ms / DAY_MS)} days`;
}

export function checkNodes({ swarm, unchecked }: DoctorFacts): CheckOutcome {
  if (!swarm) return needsManager;
  const what = "is ready, but could not be checked";
  const findings = unchecked
    .filter(({ reason }) => reason === "failed" || reason === "timeout")
    .map(({ subject, message: why }) => finding("node-unchecked", subject, { what, why, key: "unchecked" }));
  const ready = swarm.nodes.filter(({ status }) => status?.state === NodeStatus_State.READY).length;
  return { findings, observed: `${ready} of ${swarm.nodes.length} ready`, isImpaired: ready < swarm.nodes.length };
}

/** A new cluster is the remedy only for managers that are gone. Nothing is lost with one whose store merely fails. */
function quorumCode(why: string, checked: DoctorFacts["checked"]) {
  const isDiskFull = checked.some(({ facts }) => facts.disks.some(({ free }) => free < FULL_DISK_BYTES));
  if (isDiskFull || /no space left|disk quota exceeded/i.test(why)) return "store-disk-full";
  return why.includes(STORE_UNUSABLE) ? "store-unusable" : "quorum-lost";
}

export function checkQuorum({ manager, swarm, checked }: DoctorFacts): CheckOutcome {
  if (!manager) return { ...needsManager, skipped: "needs a manager" };
  if (!swarm) {
    const what = "no quorum: nothing can be changed or rescheduled";
    const why = manager.error ?? "";
    return { findings: [finding(quorumCode(why, checked), theSwarm, { what, why })], observed: "lost" };
  }
  const { managers, reachable, spare } = quorumOf(swarm.nodes);
  return {
    findings: [],
    observed: `${reachable} of ${count(managers, "manager")} reachable, ${spare || "none"} may fail`,
  };
}

/** Nodes renew between 50 % and 80 % of a certificate's lifetime. */
const OVERDUE_SHARE = 0.85;
const ROOT_WARNING_MS = 90 * DAY_MS;

function certificateFinding(
  subject: FindingSubject,
  { notBefore, notAfter }: { notBefore: number; notAfter: number },
  now: number,
) {
  if (now >= notAfter)
    return finding("certificate-expired", subject, { what: `its certificate expired ${span(now - notAfter)} ago` });
  if (now - notBefore < OVERDUE_SHARE * (notAfter - notBefore)) return [];
  const what = `its certificate expires in ${span(notAfter - now)} and should have been renewed`;
  return finding("certificate-overdue", subject, { what });
}

export function checkCertificates({ swarm, checked, at }: DoctorFacts): CheckOutcome {
  const key = ({ about, name }: FindingSubject) => about || name;
  const issued = (swarm?.nodes ?? []).map((node) => ({
    subject: subjectOf(node),
    validity: swarm?.certificates.get(node.id),
  }));
  const inUse = checked.map(({ subject, facts }) => ({ subject, validity: facts.certificate }));
  const all = [...issued, ...inUse].flatMap(({ subject, validity }) =>
    validity ? [[key(subject), { subject, validity }] as const] : [],
  );
  const certificates = [...new Map(all).values()];
  const findings = certificates.flatMap(({ subject, validity }) => certificateFinding(subject, validity, at));
  const left = (swarm?.rootExpiresAt ?? Number.POSITIVE_INFINITY) - at;
  if (left < ROOT_WARNING_MS) {
    const what = `the root CA's certificate ${left > 0 ? `expires in ${span(left)}` : "has expired"}`;
    findings.push(finding("root-expiry", theSwarm, { what, isMild: left > 0 }));
  }
  const first = certificates.reduce(
    (time, { validity }) => Math.min(time, validity.notAfter),
    Number.POSITIVE_INFINITY,
  );
  const expiry = first > at ? `, the first expires in ${span(first - at)}` : "";
  const observed = certificates.length > 0 ? `${count(certificates.length, "node certificate")}${expiry}` : "";
  return { findings, observed, skipped: "this node has no certificate" };
}

const MAX_SKEW_MS = 2_000;
/** Certificates are backdated by an hour, so a clock that is further off rejects new ones. */
const FATAL_SKEW_MS = HOUR_MS;

/**
 * Estimates the offset of a node's clock from this host's, as NTP does. The true offset is within `error` of `offset`,
 * however the network delay was split between the request and the response.
 */
function offsetOf({ askedAt, answeredAt, facts: { receivedAt, sentAt } }: CheckedNode) {
  return {
    offset: (receivedAt - askedAt + (sentAt - answeredAt)) / 2,
    error: Math.abs(answeredAt - askedAt - (sentAt - receivedAt)) / 2,
  };
}

export function checkClocks({ checked, swarm }: DoctorFacts): CheckOutcome {
  if (!swarm) return needsManager;
  const clocks = checked.map((node) => ({ subject: node.subject, ...offsetOf(node) }));
  // The median clock is the reference, so that this host is blamed if its own clock is wrong. With only two clocks
  // there is no majority, and this host's clock is trusted.
  const median = clocks.length > 2 ? clocks.toSorted((a, b) => a.offset - b.offset)[clocks.length >> 1] : clocks[0];
  if (!median || clocks.length < 2) return { findings: [], observed: "", skipped: "no other node was asked" };
  const findings = clocks.flatMap(({ subject, offset, error }) => {
    const skew = Math.abs(offset - median.offset);
    if (skew - error - median.error <= MAX_SKEW_MS) return [];
    return finding("clock-skew", subject, {
      what: `its clock is ${span(skew)} ${offset > median.offset ? "ahead of" : "behind"} that of ${median.subject.name}`,
      why: skew >= FATAL_SKEW_MS ? "new certificates may be rejected" : "the times in logs and task states disagree",
      isMild: skew < FATAL_SKEW_MS,
    });
  });
  return { findings, observed: `${clocks.length} clocks compared` };
}

/** Docker and Skein may be mixed. Different versions of one engine suggest an unfinished upgrade. */
export function checkVersions({ swarm }: DoctorFacts): CheckOutcome {
  if (!swarm) return needsManager;
  const described = swarm.nodes.filter(
    ({ description, status }) => description?.engine && status?.state === NodeStatus_State.READY,
  );
  const engines = [...Map.groupBy(described, (node) => (isSkeinNode(node) ? "Skein" : "Docker"))].map(
    ([engine, nodes]) => ({
      engine,
      versions: [...Map.groupBy(nodes, ({ description }) => description?.engine?.engineVersion || "unknown")],
    }),
  );
  const findings = engines
    .filter(({ versions }) => versions.length > 1)
    .map(({ engine, versions }) => {
      const why = versions.map(
        ([version, nodes]) => `${version} on ${shown(nodes.map((node) => subjectOf(node).name))}`,
      );
      const what = `nodes run ${versions.length} versions of ${engine}`;
      return finding("versions-mixed", theSwarm, { what, why: why.join("; "), key: engine });
    });
  const observed = engines.flatMap(({ engine, versions }) => versions.map(([version]) => `${engine} ${version}`));
  return { findings, observed: shown(observed), skipped: "no node is ready" };
}
