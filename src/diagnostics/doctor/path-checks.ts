/** The checks of the data path and its MTU. Pure. */
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import { isPublicAddress } from "../../base/policy/destinations.ts";
import { count, shown } from "../../base/text.ts";
import { isLossy, isSevere } from "../../network/trace/protocol.ts";
import { hasOptedOut, unencryptedOverlays } from "../../swarm/manager/deciding/overlay/default-encryption.ts";
import { exchangeEvidence } from "../health/evidence.ts";
import { aboutHost, finding, subjectOf, theSwarm } from "../health/findings.ts";
import { endsOf, groupLinks } from "../health/links.ts";
import { pathFindings } from "../health/path-findings.ts";
import type { Finding } from "../health/types.ts";
import { dataChannelsOf } from "./blocked-ports.ts";
import type { DoctorFacts } from "./facts.ts";
import { blockedLinks, exceptPairs, hostFinder, pairKey } from "./network-checks.ts";
import { dataPathTraffic, withPortAdvice } from "./port-advice.ts";
import type { CheckOutcome } from "./types.ts";

/** Lists the data paths that the nodes probed, with both ends identified. Omits paths to nodes that are down. */
function surveyed(facts: DoctorFacts) {
  const hostAt = hostFinder(facts);
  return facts.checked.flatMap(({ subject: reporter, facts: { dataPaths } }) =>
    dataPaths.paths.flatMap((path) => {
      const { subject, isDown } = hostAt(path.nodeAddress);
      return isDown ? [] : { ...path, reporter, peer: subject.about ? subject : aboutHost(path.host) };
    }),
  );
}

type Surveyed = ReturnType<typeof surveyed>;

const groupsOf = (paths: Surveyed) =>
  groupLinks(paths.map(({ reporter, peer }) => ({ from: reporter, to: peer, isDirected: false }))).map((group) => ({
    group,
    members: paths.filter(({ reporter, peer }) => [reporter.name, peer.name].includes(group.center.name)),
  }));

function lossFindings(paths: Surveyed): Finding[] {
  return groupsOf(paths.filter(({ loss }) => loss && isLossy(loss))).map(({ group, members }) => {
    const sum = (key: "sent" | "lost") => members.reduce((total, { loss }) => total + (loss?.[key] ?? 0), 0);
    const loss = { sent: sum("sent"), lost: sum("lost") };
    const why = `${loss.lost} of ${loss.sent} pings through the overlay got no reply`;
    return finding("packet-loss", group.center, {
      what: `packets are lost ${endsOf(group)}`,
      why,
      isMild: !isSevere(loss),
    });
  });
}

function tcpFindings(paths: Surveyed): Finding[] {
  return groupsOf(paths.filter(({ tcp }) => tcp && tcp.state !== "ok")).map(({ group, members }) => {
    const all = members.flatMap(({ tcp, reporter, peer }) =>
      tcp ? exchangeEvidence(tcp, reporter.name, peer.name) : [],
    );
    const { sender, text: why } = all.find((cause) => cause.sender) ?? all[0] ?? { sender: undefined, text: "" };
    const what = `pings pass through the overlay ${endsOf(group)}, but TCP segments are lost`;
    const subject = members.flatMap(({ reporter, peer }) => [reporter, peer]).find(({ name }) => name === sender);
    return subject
      ? finding("overlay-checksum", subject, { what, why })
      : finding("overlay-tcp", group.center, { what, why });
  });
}

/** A network that has opted out is mentioned, but is no finding. */
function plaintextOutcome({ swarm }: DoctorFacts, paths: Surveyed): { findings: Finding[]; notes: string[] } {
  const exposed = paths.filter(({ encryption, host }) => encryption === "none" && isPublicAddress(host));
  if (exposed.length === 0) return { findings: [], notes: [] };
  const hosts = shown([...new Set(exposed.map(({ host }) => host))].sort());
  const networks = swarm
    ? unencryptedOverlays(swarm.networks).map(({ spec }) => ({
        name: spec?.annotations?.name ?? "",
        isChosen: hasOptedOut(spec),
      }))
    : exposed.map(({ network }) => ({ name: network, isChosen: false }));
  const names = (isChosen: boolean) =>
    shown([...new Set(networks.filter((network) => network.isChosen === isChosen).map(({ name }) => name))].sort());
  const what = `unencrypted overlay traffic goes to public addresses: ${hosts}`;
  const why = `these networks are not encrypted: ${names(false)}`;
  return {
    findings: names(false) ? [finding("plaintext-public", theSwarm, { what, why, key: "plaintext" })] : [],
    notes: names(true)
      ? [`These networks have opted out of encryption, also between public addresses: ${names(true)}.`]
      : [],
  };
}

/** Names the ports that the direct probes found blocked, except where a probe through an overlay has said more. */
function portFindings(facts: DoctorFacts, paths: Surveyed): Finding[] {
  const ports = [
    { channel: "vxlan", encryption: "none", port: `UDP port ${facts.dataPathPort}` },
    { channel: "esp", encryption: "esp", port: "ESP (IP protocol 50)" },
    { channel: "wireguard", encryption: "wireguard", port: `UDP port ${WIREGUARD_PORT}` },
  ] as const;
  return ports.flatMap(({ channel, encryption, port }) => {
    // WireGuard passes a stateful firewall while the host behind it sends, and fails when that host has been silent.
    const isSettled = ({ state }: Surveyed[number]) =>
      state === "blocked" || (state === "ok" && channel !== "wireguard");
    const settled = paths.filter((path) => path.encryption === encryption && isSettled(path));
    const known = settled.map(({ reporter, peer }) => ({ from: reporter, to: peer }));
    return groupLinks(exceptPairs(blockedLinks(facts, channel), known)).map((group) => {
      const found = finding("path-blocked", group.center, {
        what: `${port} is not reachable ${endsOf(group)}`,
        why: "overlay networks carry their traffic on it",
        key: `${encryption}/${group.direction}`,
        traffic: port,
        ends: endsOf(group),
      });
      return withPortAdvice(found, facts, group, dataPathTraffic(facts, encryption));
    });
  });
}

/** The peers to which a node should have a data path: those on its overlay networks, or else those that it knows. */
function expectedPeers(facts: DoctorFacts, { subject, facts: { gossip } }: DoctorFacts["checked"][number]) {
  if (!facts.swarm) return gossip.peers.filter(({ udp }) => udp === undefined).map(({ address }) => aboutHost(address));
  const own = facts.swarm.nodes.find(({ id }) => id === subject.about);
  const networks = new Set(own?.attachments.map(({ network }) => network?.id));
  return facts.swarm.nodes
    .filter((node) => node !== own && node.status?.state === NodeStatus_State.READY)
    .filter(
      (node) => dataChannelsOf(node).length > 0 && node.attachments.some(({ network }) => networks.has(network?.id)),
    )
    .map(subjectOf);
}

/** Lists the pairs of nodes between which a path has no verdict, or was not probed although it should exist. */
function unprobedPaths(facts: DoctorFacts, paths: Surveyed): string[] {
  const probed = new Set(paths.map(({ reporter, peer }) => pairKey(reporter, peer)));
  const missing = facts.checked
    // In a large swarm, each node probes a sample.
    .filter(({ facts: { dataPaths } }) => dataPaths.total === dataPaths.paths.length)
    .flatMap((node) => expectedPeers(facts, node).map((peer) => ({ reporter: node.subject, peer })))
    .filter(({ reporter, peer }) => !probed.has(pairKey(reporter, peer)));
  const open = [...paths.filter(({ state }) => state === "unknown"), ...missing];
  return [...new Set(open.map(({ reporter, peer }) => [reporter.name, peer.name].sort().join(" and ")))].sort();
}

const NO_PATHS = "no overlay network spans two hosts";

export function checkDataPath(facts: DoctorFacts): CheckOutcome {
  const paths = surveyed(facts);
  const blocked = paths.flatMap((path) => (path.blocked ? { ...path, direction: path.blocked } : []));
  const unprobed = unprobedPaths(facts, paths);
  const left = facts.checked.reduce(
    (sum, { facts: { dataPaths } }) => sum + dataPaths.total - dataPaths.paths.length,
    0,
  );
  const judged = paths.filter(({ state }) => state !== "unknown");
  const carriers = [
    ...(judged.some(({ encryption }) => encryption !== "wireguard") ? [`VXLAN on UDP port ${facts.dataPathPort}`] : []),
    ...(judged.some(({ encryption }) => encryption === "wireguard") ? [`WireGuard on UDP port ${WIREGUARD_PORT}`] : []),
  ];
  const plaintext = plaintextOutcome(facts, paths);
  return {
    findings: [
      ...pathFindings(blocked, facts.dataPathPort, (found, group, encryption) =>
        withPortAdvice(found, facts, group, dataPathTraffic(facts, encryption)),
      ),
      ...portFindings(facts, paths),
      ...lossFindings(paths),
      ...tcpFindings(paths),
      ...plaintext.findings,
    ],
    observed: [
      judged.length > 0 &&
        `${count(judged.length, "path")} probed through ${carriers.join(" and ")}, ${paths.filter(({ tcp }) => tcp).length} also with TCP`,
      unprobed.length > 0 && `no verdict for ${count(unprobed.length, "pair")} of nodes`,
    ]
      .filter(Boolean)
      .join("; "),
    skipped: NO_PATHS,
    isImpaired: unprobed.length > 0,
    notes: [
      ...plaintext.notes,
      ...(unprobed.length > 0
        ? [
            `No verdict on the data path between ${shown(unprobed)}. That is usual while a node joins or restarts, and while gossip is blocked.`,
          ]
        : []),
      ...(left > 0 ? [`${count(left, "more data path")} only have the periodic check.`] : []),
    ],
  };
}

export function checkMtu(facts: DoctorFacts): CheckOutcome {
  const paths = surveyed(facts).filter(({ state, loss }) => state === "ok" && !loss?.lost);
  const narrow = paths.flatMap(({ largest, ...path }) => (largest === undefined ? [] : { ...path, largest }));
  const findings = [...Map.groupBy(narrow, ({ network }) => network)].flatMap(([network, same]) => {
    const largest = Math.min(...same.map((path) => path.largest));
    const mtu = Math.max(...same.map((path) => path.mtu));
    return groupLinks(same.map(({ reporter, peer }) => ({ from: reporter, to: peer, isDirected: false }))).map(
      (group) =>
        finding("overlay-mtu", group.center, {
          what: `large packets on network ${network} are lost ${endsOf(group)}`,
          why: `its MTU is ${mtu}, but only ${largest} bytes were seen to pass; connections open and then hang`,
          excess: mtu - largest,
          mtu: largest,
          key: network,
        }),
    );
  });
  const observed = paths.length > 0 ? `${count(paths.length, "path")} probed with packets of the full size` : "";
  return { findings, observed, skipped: "no working data path" };
}
