/** The checks of the manager port and the gossip port. Pure. */
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { hostOfAddress } from "../../base/net/host-port.ts";
import type { ProbeChannel } from "../../base/net/port-probe.ts";
import { count, shown } from "../../base/text.ts";
import { aboutHost, type FindingSubject, finding, subjectOf } from "../health/findings.ts";
import { type BrokenLink, endsOf, groupLinks } from "../health/links.ts";
import type { Finding } from "../health/types.ts";
import type { DoctorFacts } from "./facts.ts";
import { withPortAdvice } from "./port-advice.ts";
import type { CheckOutcome } from "./types.ts";

/**
 * Returns a function that looks up a host by its address. `isDown` marks a node that the managers know to be down. Such
 * a node is already reported, so callers ignore failed probes to it.
 */
export function hostFinder({
  swarm,
  checked,
}: DoctorFacts): (address: string) => { subject: FindingSubject; isDown: boolean } {
  const known = (swarm?.nodes ?? [])
    .map((node) => ({ node, subject: subjectOf(node), isDown: node.status?.state !== NodeStatus_State.READY }))
    .sort((a, b) => Number(b.isDown) - Number(a.isDown));
  const byAddress = new Map<string, { subject: FindingSubject; isDown: boolean }>();
  for (const { node, ...host } of known) {
    for (const address of [node.status?.addr ?? "", hostOfAddress(node.managerStatus?.addr ?? "")])
      byAddress.set(address, host);
  }
  for (const { subject, facts } of checked) byAddress.set(facts.address, { subject, isDown: false });
  return (address) => byAddress.get(address) ?? { subject: aboutHost(address), isDown: false };
}

/**
 * Finds managers that seem to advertise a wrong address, as happens behind NAT. The evidence is a worker that cannot
 * connect to any advertised manager address, yet has a session through another address.
 */
const misadvertised = ({ checked }: DoctorFacts) =>
  checked.flatMap(({ subject: worker, facts: { managers, sessionAddr } }) =>
    sessionAddr && managers.every(({ addr, tcp }) => tcp !== "accepted" && addr !== sessionAddr)
      ? managers.map(({ addr }) => ({ worker, host: hostOfAddress(addr), sessionAddr }))
      : [],
  );

/**
 * The advertised addresses that are already reported as wrong or unreachable. A failed probe to such an address is no
 * evidence of a closed port.
 */
const doubtfulAddresses = (facts: DoctorFacts): Set<string> =>
  new Set([
    ...misadvertised(facts).map(({ host }) => host),
    ...facts.checked.flatMap(({ facts: { address, problems } }) =>
      problems.some(({ code }) => code === "address-wrong" || code === "address-unreachable") ? address : [],
    ),
  ]);

/** The links on which the direct probes of a channel were lost, unless a wrong address or a missing route explains it. */
export function blockedLinks(facts: DoctorFacts, channel: ProbeChannel): BrokenLink[] {
  const doubtful = doubtfulAddresses(facts);
  const lacksRoute = (from: string, to: string) =>
    facts.checked.some(
      ({ facts: { address, gossip } }) =>
        address === from && gossip.peers.some((peer) => peer.address === to && peer.noRoute),
    );
  return (facts.blockedPorts ?? [])
    .filter((port) => port.channel === channel && !doubtful.has(port.address))
    .filter(({ source, address }) => !lacksRoute(source, address) && !lacksRoute(address, source))
    .map(({ from, to }) => ({ from, to, isDirected: true }));
}

export const pairKey = (...ends: FindingSubject[]): string =>
  ends
    .map(({ about, name }) => about || name)
    .sort()
    .join(" ");

/** Omits the links between nodes of which `known` has a link, in either direction. */
export function exceptPairs(
  links: readonly BrokenLink[],
  known: readonly Pick<BrokenLink, "from" | "to">[],
): BrokenLink[] {
  const pairs = new Set(known.map(({ from, to }) => pairKey(from, to)));
  return links.filter(({ from, to }) => !pairs.has(pairKey(from, to)));
}

function closedPort(
  facts: DoctorFacts,
  check: "manager" | "gossip",
  [protocol, number]: readonly ["tcp" | "udp", number],
  links: readonly BrokenLink[],
  why: string,
): Finding[] {
  const port = `${protocol.toUpperCase()} port ${number}`;
  return groupLinks(links).map((group) => {
    const ends = endsOf(group);
    const key = `${port}/${group.direction}`;
    const found = finding(`${check}-port-closed`, group.center, {
      what: `${port} is not reachable ${ends}`,
      why,
      port,
      ends,
      key,
    });
    return withPortAdvice(found, facts, group, { [protocol]: [number] });
  });
}

export function checkManagerPort(facts: DoctorFacts): CheckOutcome {
  const hostAt = hostFinder(facts);
  const probes = facts.checked.flatMap(({ subject, facts: { managers } }) =>
    managers.map(({ addr, tcp }) => ({
      from: subject,
      to: hostAt(hostOfAddress(addr)),
      host: hostOfAddress(addr),
      tcp,
      port: addr.split(":").at(-1),
    })),
  );
  const doubtful = doubtfulAddresses(facts);
  const failed = probes.filter(({ tcp, to, host }) => tcp !== "accepted" && !to.isDown && !doubtful.has(host));
  const wrong = misadvertised(facts).map(({ worker, host, sessionAddr }) =>
    finding("manager-address", hostAt(host).subject, {
      what: `${worker.name} cannot reach it at its advertised address ${host}`,
      why: `${worker.name} has reached a manager at ${sessionAddr}, which none advertises, as happens behind NAT`,
      key: "address",
    }),
  );
  const closed = [...Map.groupBy(failed, ({ port }) => port)].flatMap(([port, same]) => {
    const links = same.map(({ from, to }) => ({ from, to: to.subject, isDirected: true }));
    return closedPort(
      facts,
      "manager",
      ["tcp", Number(port)],
      links,
      "nodes get their tasks, and managers replicate, on this port",
    );
  });
  // A node that reaches no manager counts as down and returns no facts, but its daemon still responds to gossip.
  const cutOff = facts.checked
    .flatMap(({ facts: { gossip } }) => gossip.peers.filter(({ udp }) => udp).map(({ address }) => hostAt(address)))
    .filter(({ isDown }) => isDown)
    .map(({ subject: center }) => {
      const what = "its daemon responds to gossip, but has no session with a manager";
      const others = facts.checked.filter((node) => node.facts.isManager).map(({ subject }) => subject);
      const group = { center, others, direction: "outbound" } as const;
      return withPortAdvice(finding("manager-session", center, { what }), facts, group, { tcp: [2377] });
    });
  const observed = probes.length > 0 ? `${count(probes.length, "TCP connection")} to managers tried` : "";
  return { findings: [...wrong, ...closed, ...cutOff], observed, skipped: "no other node was asked" };
}

export function checkGossip(facts: DoctorFacts): CheckOutcome {
  const hostAt = hostFinder(facts);
  const doubtful = doubtfulAddresses(facts);
  const all = facts.checked
    .flatMap(({ subject, facts: { gossip, address } }) =>
      // The response to a gossip ping goes to the sender's advertised address, so ignore the UDP result if that address
      // is doubtful.
      gossip.peers.map((peer) => ({
        ...peer,
        udp: doubtful.has(address) ? undefined : peer.udp,
        from: subject,
        source: address,
        host: hostAt(peer.address),
      })),
    )
    .filter(({ host, address }) => !host.isDown && !doubtful.has(address));
  // Docker nodes do not test their advertised address. A wrong address shows up here instead, as
  // an unreachable peer that matches no node.
  const strays = all.filter(({ host, tcp, udp }) => facts.swarm && !host.subject.about && tcp !== "accepted" && !udp);
  const probes = all.filter((probe) => !strays.includes(probe));
  const unrouted = probes.filter(({ noRoute }) => noRoute);
  // A missing route also loses the replies, so neither direction says anything about ports.
  const unroutedPairs = new Set(
    unrouted.flatMap(({ source, address }) => [`${source} ${address}`, `${address} ${source}`]),
  );
  const links = (failed: typeof probes, isDirected: boolean) =>
    failed
      .filter(({ source, address }) => !unroutedPairs.has(`${source} ${address}`))
      .map(({ from, host }) => ({ from, to: host.subject, isDirected }));
  const effect = "nodes exchange the addresses and names of tasks on this port";
  const tcp = links(
    probes.filter((probe) => probe.tcp !== "accepted"),
    true,
  );
  const udp = links(
    probes.filter((probe) => probe.udp === false),
    false,
  );
  const closed = [
    ...[...Map.groupBy(unrouted, ({ from }) => from)].map(([from, peers]) =>
      finding("route-missing", from, {
        what: `it has no route to ${peers.map(({ host, address }) => `${host.subject.name} (${address})`).join(", ")}`,
        key: "route",
      }),
    ),
    ...strays.map(({ host, from }) =>
      finding("address-unknown", host.subject, {
        what: `a node advertises this address, and ${from.name} cannot reach it`,
        why: "no node's connections to the managers come from it",
      }),
    ),
    ...closedPort(facts, "gossip", ["tcp", 7946], [...tcp, ...blockedLinks(facts, "gossip-tcp")], effect),
    ...closedPort(
      facts,
      "gossip",
      ["udp", 7946],
      [...udp, ...exceptPairs(blockedLinks(facts, "gossip-udp"), udp)],
      effect,
    ),
  ];
  const observed = probes.length > 0 ? `${count(probes.length, "peer")} probed on port 7946` : "";
  return {
    findings: [...closed, ...(closed.length + doubtful.size > 0 ? [] : incompleteGossip(facts))],
    observed,
    skipped: "no other node",
  };
}

/**
 * Reports nodes that know fewer gossip members than there are ready nodes. The port probes can miss this fault, because
 * a node cannot probe a member that it does not know.
 */
function incompleteGossip({ swarm, checked }: DoctorFacts): Finding[] {
  const ready = swarm?.nodes.filter(({ status }) => status?.state === NodeStatus_State.READY).length ?? 0;
  const [worst, ...rest] = checked
    .filter(({ facts }) => facts.gossip.members < ready)
    .sort((a, b) => a.facts.gossip.members - b.facts.gossip.members);
  if (!worst) return [];
  const what = `gossip knows only ${worst.facts.gossip.members} of the ${ready} ready nodes`;
  const why = rest.length > 0 ? `members are also missing on ${shown(rest.map(({ subject }) => subject.name))}` : "";
  return [finding("gossip-incomplete", worst.subject, { what, why, key: "members" })];
}
