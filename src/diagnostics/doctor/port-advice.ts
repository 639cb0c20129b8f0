/** Adds the commands that open a blocked port to a finding, for the firewalls that the receiving nodes have. Pure. */
import { firewallRemedy, type PortOpening } from "../../base/net/firewall-advice.ts";
import { WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import { GOSSIP_PORT } from "../../base/net/tcp-probe.ts";
import { shown } from "../../base/text.ts";
import { isBehindNat } from "../../swarm/status/nat.ts";
import type { FindingSubject } from "../health/findings.ts";
import type { LinkGroup } from "../health/links.ts";
import type { Finding } from "../health/types.ts";
import type { DoctorFacts } from "./facts.ts";

export interface BlockedTraffic extends Pick<PortOpening, "tcp" | "udp" | "esp"> {
  /** It comes from the nodes' data path addresses, not from their advertised ones. */
  readonly isDataPath?: boolean;
}

export const dataPathTraffic = ({ dataPathPort }: DoctorFacts, encryption: string): BlockedTraffic => ({
  udp: [encryption === "wireguard" ? WIREGUARD_PORT : dataPathPort],
  esp: encryption === "esp",
  isDataPath: true,
});

export function withPortAdvice(
  found: Finding,
  { checked, swarm }: DoctorFacts,
  { center, others, direction }: LinkGroup,
  traffic: BlockedTraffic,
): Finding {
  const factsOf = ({ about, name }: FindingSubject) =>
    checked.find(({ subject }) => subject.about === about && subject.name === name)?.facts;
  const addressOf = (node: FindingSubject) =>
    (traffic.isDataPath && factsOf(node)?.dataPathAddress) ||
    factsOf(node)?.address ||
    // A host that is not known as a node is named by its address.
    (swarm?.nodes.find(({ id }) => id === node.about)?.status?.addr ?? node.name);
  const isNatNode = ({ about }: FindingSubject) =>
    swarm?.nodes.some((node) => node.id === about && isBehindNat(node)) ?? false;
  // Gossip with such a node travels in WireGuard, and its public address may change.
  const isGossip = [traffic.tcp, traffic.udp].flat().includes(GOSSIP_PORT);
  const openings = [
    ...(direction === "outbound" ? [] : [{ receiver: center, senders: others }]),
    ...(direction === "inbound" ? [] : others.map((receiver) => ({ receiver, senders: [center] }))),
  ].filter(({ receiver }) => !isNatNode(receiver));
  const byRemedy = Map.groupBy(openings, ({ receiver, senders }) =>
    firewallRemedy(factsOf(receiver)?.firewalls ?? [], {
      ...traffic,
      sources: senders.map(addressOf),
      isForAll: senders.some(isNatNode) && !isGossip,
    }),
  );
  const advice = [...byRemedy].flatMap(([remedy, same]) =>
    remedy ? `On ${shown(same.map(({ receiver }) => receiver.name))}: ${remedy}` : [],
  );
  return { ...found, remedy: [found.remedy, ...advice].join(" ") };
}
