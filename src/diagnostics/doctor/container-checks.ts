/** The checks of what each host does for its containers: forwarding and DNS. Pure. */

import { count, shown } from "../../base/text.ts";
import { ruleOf, translationText } from "../health/evidence.ts";
import { finding } from "../health/findings.ts";
import type { Finding } from "../health/types.ts";
import type { CheckedNode, DoctorFacts } from "./facts.ts";
import type { CheckOutcome } from "./types.ts";
import { shellWord } from "../../base/quoting.ts";

/**
 * Reports a host that does not forward its containers' packets. A probe with port 0 went from a container to the
 * outside, and any other probe went to that published port.
 */
function forwardingFindings({ subject, facts: { forwarding } }: CheckedNode): Finding[] {
  if (forwarding?.isOff) {
    const what = "it forwards no packets, so its published ports and its containers' outside connections fail";
    return [finding("forwarding-off", subject, { what, why: "net.ipv4.ip_forward is 0" })];
  }
  const probes = (forwarding?.probes ?? []).filter(({ translation, detour }) => !translation && !detour);
  const inbound = probes.filter(({ port, isRestricted }) => port > 0 && !isRestricted);
  // A firewall that names a port, closes only some ports, or has an explicit rule against the outbound probe, presumably
  // does so on purpose. Such drops are not counted as faults.
  const stopped = [
    ...(inbound.some(({ passed }) => passed)
      ? inbound.filter(({ passed, drop, untraced }) => !passed && !drop && !untraced?.length)
      : inbound),
    ...probes.filter(({ port, passed, drop }) => port === 0 && !passed && !drop?.rule),
  ];
  const [first] = stopped;
  if (!first) return [];
  const ports = stopped.flatMap(({ port }) => (port > 0 ? String(port) : []));
  const packets = [
    ...(ports.length > 0
      ? [`from ${first.from} to published ${ports.length > 1 ? "ports" : "port"} ${shown(ports)}`]
      : []),
    ...(ports.length < stopped.length ? ["from its containers to the outside"] : []),
  ];
  const { drop, untraced = [] } = first;
  const possible = [
    ...(untraced.length > 0 ? [`the rules of ${shown(untraced)}`] : []),
    "a route",
    "a tc or BPF filter",
  ];
  const why = drop
    ? `in table ${drop.table}, ${ruleOf(drop)}`
    : `they arrive, and no nftables rule drops them; possible causes are ${possible.join(", ")}`;
  const what = `it does not forward packets ${packets.join(", nor ")}`;
  // A drop by an explicit rule is only a warning, because the rule may let other clients pass.
  return [finding("forwarding-blocked", subject, { what, why, isMild: Boolean(drop?.rule) })];
}

/** Reports the published ports whose packets a foreign NAT rule or a route sends away from their container. */
function divertedPorts({ subject, facts: { forwarding } }: CheckedNode): Finding[] {
  return (forwarding?.probes ?? []).flatMap(({ port, from, translation, detour }) => {
    const observed = { what: `packets from ${from} to published port ${port} are sent elsewhere`, key: String(port) };
    if (translation) {
      const why = translationText({ ...translation, field: "destination" }, "packet");
      return finding("port-translated", subject, { ...observed, why });
    }
    const why = detour && `the route to ${detour.address} leads through ${detour.device}`;
    return why ? finding("port-misrouted", subject, { ...observed, why }) : [];
  });
}

/** Returns notes, rather than findings, about unreachable published ports that may have been closed on purpose. */
function restrictedPorts({ subject: { name }, facts: { forwarding } }: CheckedNode): string[] {
  const { probes = [], unseen = [] } = forwarding ?? {};
  const inbound = probes.filter(({ port, translation, detour }) => port > 0 && !translation && !detour);
  const dropped = inbound.some(({ passed }) => passed)
    ? inbound.filter(({ drop, untraced }) => drop || untraced?.length)
    : inbound.filter(({ isRestricted }) => isRestricted);
  const byRule = Map.groupBy(dropped, ({ drop, untraced = [] }) =>
    drop ? `in table ${drop.table}, ${ruleOf(drop)}` : `the rules of ${shown(untraced)} are a possible cause`,
  );
  return [
    ...[...byRule].map(
      ([why, same]) =>
        `${name} drops packets from ${same[0]?.from} to published port ${shown(same.map(({ port }) => String(port)))}: ${why}. If that client is meant to have access, change the rule.`,
    ),
    ...(unseen.length > 0
      ? [
          `Another node's packets to published port ${shown(unseen.map(String))} did not reach ${name}. If they are meant to, run \`skein trace outside ${shellWord(`${name}:${unseen[0]}`)}\`.`,
        ]
      : []),
  ];
}

export function checkForwardingProbes({ checked }: DoctorFacts): CheckOutcome {
  const probes = checked.flatMap(({ facts }) => facts.forwarding?.probes ?? []);
  const inbound = probes.filter(({ port }) => port > 0).length;
  const traced = `${count(inbound, "probe")} to published ports and ${probes.length - inbound} from containers traced`;
  return {
    findings: [...checked.flatMap(forwardingFindings), ...checked.flatMap(divertedPorts)],
    observed: probes.length > 0 ? traced : "",
    skipped: "no probe reached a host's rules",
    notes: checked
      .flatMap(({ subject, facts }) =>
        facts.problems.flatMap(({ code, text }) => (code === "firewall-mesh-path" ? `${subject.name}: ${text}.` : [])),
      )
      .concat(checked.flatMap(restrictedPorts)),
  };
}

export function checkDns({ checked }: DoctorFacts): CheckOutcome {
  const asked = checked.reduce((sum, { facts }) => sum + (facts.resolvers?.asked ?? 0), 0);
  const findings = checked.flatMap(({ subject, facts: { resolvers } }) => {
    if (!resolvers?.silent.length) return [];
    const what = `the DNS server at 127.0.0.11 does not respond in ${shown(resolvers.silent)}`;
    return finding("resolver-silent", subject, {
      what,
      why: `${resolvers.silent.length} of ${resolvers.asked} containers got no response`,
    });
  });
  const observed = asked > 0 ? `the embedded server asked in ${count(asked, "container")}` : "";
  return { findings, observed, skipped: "no container uses the embedded server" };
}
