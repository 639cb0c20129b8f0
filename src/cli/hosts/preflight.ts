/** Runs every check of `skein hosts add`, and returns its plan. It changes no host. */

import type { DefaultEncryption } from "../../base/net/default-encryption.ts";
import { splitHostPort } from "../../base/net/host-port.ts";
import { isPublicAddress } from "../../base/policy/destinations.ts";
import type { EngineFlags } from "../engine-selection.ts";
import { writeStderr } from "../output.ts";
import { chooseLayout, isPublicIpv4, type ProbePeer, peersBehindNat } from "./addresses.ts";
import {
  bridgeProblems,
  clockProblems,
  freeOverlayPool,
  hostObstacle,
  isMember,
  nameProblems,
  needsPackage,
  overlapsOf,
  spaceProblems,
} from "./checks.ts";
import { chooseDefaultEncryption, wireguardPort, wireguardProblems } from "./encryption.ts";
import { measureClock, refuseProblems, type SurveyedHost } from "./facts.ts";
import { managerLogin } from "./find-swarm.ts";
import {
  firewallAdvice,
  isOnEncryptingVpn,
  newPortsOf,
  nodeAddresses,
  type PlannedHost,
  planHosts,
  type RoleFlags,
  type SetupPlan,
  vpnOf,
} from "./plan.ts";
import { probePeers } from "./probe.ts";
import type { HostSessions } from "./session.ts";
import { type ExistingSwarm, type ListedNode, readHostEngine } from "./swarm.ts";

/** The flags of both commands. */
export interface HostsFlags extends EngineFlags {
  readonly package?: string;
  readonly ignore?: readonly string[];
  readonly timeout: number;
  readonly dryRun?: boolean;
  readonly yes?: boolean;
}

export interface PreflightFlags extends HostsFlags, RoleFlags {
  readonly defaultAddrPool?: string;
  readonly encryption?: DefaultEncryption;
}

/** Returns the problems, or only prints them if `--ignore` names their check. */
export function unlessIgnored({ ignore }: HostsFlags, check: string, problems: readonly string[]): string[] {
  if (!ignore?.includes(check)) return problems.map((problem) => `${problem} (or --ignore ${check})`);
  for (const problem of problems) writeStderr(`warning: ${problem}\n`);
  return [];
}

export const obstaclesOf = (hosts: readonly SurveyedHost[], swarm: ExistingSwarm | undefined): string[] =>
  hosts.flatMap((host) => {
    const obstacle = hostObstacle(host, swarm);
    return obstacle ? `${host.session.login} ${obstacle}` : [];
  });

const servedPorts = (node: ListedNode | undefined): string[] =>
  node ? ["7946/tcp", ...(node.isReachable ? [`${splitHostPort(node.managerAddress)?.port}/tcp`] : [])] : [];

/**
 * The listed hosts and the other running nodes. One with a known address comes first, and so decides the network. Hosts
 * behind NAT come last, and take part only if they are about to join.
 */
async function peersOf(
  sessions: HostSessions,
  hosts: readonly PlannedHost[],
  swarm: ExistingSwarm | undefined,
  probesWireguard: boolean,
) {
  const peers: (ProbePeer & { planned?: PlannedHost })[] = [];
  const login = swarm && managerLogin(swarm);
  for (const node of swarm?.nodes ?? []) {
    if (!node.isReady || node.isBehindNat || hosts.some(({ host }) => host.engine?.nodeId === node.id)) continue;
    const session = login && node.id === swarm?.managerId ? await sessions.open(login) : undefined;
    peers.push({ name: node.name, session, addresses: [node.address], newPorts: [], servedPorts: servedPorts(node) });
  }
  const rank = ({ address, isBehindNat }: PlannedHost) => (isBehindNat ? 2 : +!address);
  for (const planned of hosts.toSorted((a, b) => rank(a) - rank(b))) {
    const { name, session, vpns, engine } = planned.host;
    const { isBehindNat = false } = planned;
    if (isBehindNat && isMember(planned.host)) continue;
    const needsPublic =
      !isBehindNat && hosts.some((other) => other.isBehindNat) && planned.host.addresses.some(isPublicIpv4);
    const addresses = needsPublic ? planned.host.addresses.filter(isPublicIpv4) : planned.host.addresses;
    const newPorts = [
      ...newPortsOf(planned, swarm),
      ...(probesWireguard && !isMember(planned.host) ? [wireguardPort] : []),
    ];
    peers.push({
      name,
      session,
      planned,
      addresses: planned.address ? [planned.address] : addresses,
      vpnAddresses: vpns.map(({ address }) => address),
      isBehindNat,
      newPorts: isBehindNat ? [] : newPorts,
      servedPorts: servedPorts(swarm?.nodes.find(({ id }) => id === engine?.nodeId)),
    });
  }
  return peers;
}

async function referenceClock(hosts: readonly SurveyedHost[], swarm: ExistingSwarm | undefined) {
  if (!swarm) return hosts[0];
  return { name: "the manager", clock: await measureClock(async () => (await readHostEngine(swarm.manager)).time) };
}

export async function planSetup(
  sessions: HostSessions,
  hosts: readonly SurveyedHost[],
  swarm: ExistingSwarm | undefined,
  flags: PreflightFlags,
): Promise<SetupPlan> {
  const joining = hosts.filter((host) => !isMember(host));
  const reference = await referenceClock(hosts, swarm);
  const pool = flags.defaultAddrPool ?? swarm?.pools[0] ?? freeOverlayPool(hosts) ?? "";
  const overlaps = swarm
    ? swarm.subnets.flatMap(({ cidr, network }) => overlapsOf(joining, cidr, `the overlay network ${network}`))
    : overlapsOf(hosts, pool, "--default-addr-pool");
  refuseProblems([
    ...obstaclesOf(hosts, swarm),
    ...nameProblems(joining, swarm),
    ...unlessIgnored(flags, "space", hosts.filter(needsPackage).flatMap(spaceProblems)),
    ...unlessIgnored(flags, "clocks", reference ? clockProblems(joining, reference) : []),
    ...unlessIgnored(
      flags,
      "ranges",
      overlaps.map((overlap) => `${overlap}, so containers could not reach it`),
    ),
    ...(swarm || pool
      ? []
      : ["the hosts' networks leave no range for overlay networks; choose one with --default-addr-pool"]),
    ...(swarm && flags.defaultAddrPool && !swarm.pools.includes(pool)
      ? ["--default-addr-pool cannot change an existing swarm"]
      : []),
    ...(swarm && flags.encryption && flags.encryption !== swarm.encryption
      ? [`--encryption cannot change an existing swarm; run skein swarm encryption ${flags.encryption} first`]
      : []),
  ]);
  return await planNetwork(sessions, hosts, swarm, flags, pool);
}

/** Probes the hosts. If it finds some behind NAT, the roles and the needed ports change, so it starts again. */
async function planNetwork(
  sessions: HostSessions,
  hosts: readonly SurveyedHost[],
  swarm: ExistingSwarm | undefined,
  flags: PreflightFlags,
  pool: string,
  behindNat: readonly SurveyedHost[] = [],
): Promise<SetupPlan> {
  const joining = hosts.filter((host) => !isMember(host));
  const roles = planHosts(hosts, swarm, flags, behindNat);
  if (swarm && roles.every((planned) => newPortsOf(planned, swarm).length === 0))
    return { swarm, pool, hosts: roles, encryption: swarm.encryption };
  refuseProblems(
    roles.flatMap((planned) =>
      newPortsOf(planned, swarm)
        .filter((port) => planned.host.usedPorts.includes(port))
        .map((port) => `another program uses the port ${port} of ${planned.host.name}; see ss -lnptu there`),
    ),
  );
  const chosen = swarm?.encryption ?? flags.encryption ?? roles[0]?.host.defaultEncryption;
  const given = behindNat.length > 0 ? "wireguard" : chosen;
  const hostProblems = joining.flatMap(wireguardProblems);
  const probesWireguard = given !== "none" && !joining.some(({ usedPorts }) => usedPorts.includes(wireguardPort));
  const peers = await peersOf(sessions, roles, swarm, probesWireguard);
  const results = await probePeers(peers);
  const layout = chooseLayout(peers, results);
  const unreached = peersBehindNat(peers, results, layout).flatMap(({ planned }) => planned?.host ?? []);
  if (unreached.length > 0 && given !== "none")
    return await planNetwork(sessions, hosts, swarm, flags, pool, [...behindNat, ...unreached]);
  const natRemedy = swarm ? "run skein swarm encryption wireguard first" : "use --encryption wireguard";
  const otherAddresses = `give each host's address with --advertise-addr HOST=ADDRESS${unreached.length > 0 ? `. For a worker that shares its public address, ${natRemedy}` : ""}`;
  if (!layout) refuseProblems([`the hosts have no distinct addresses on a common network; ${otherAddresses}`]);
  const addressOf = (role: PlannedHost) =>
    layout?.addresses[peers.findIndex(({ planned }) => planned === role)] ?? role.address;
  const plan = { swarm, pool, hosts: roles.map((role) => ({ ...role, address: addressOf(role) })) };
  const blockedOn = (isWanted: (port: string) => boolean) =>
    (layout?.blocked ?? []).flatMap(({ from, to, address, ports }) =>
      ports.some(isWanted) ? `${from} cannot reach ${to} at ${address} on ${ports.filter(isWanted).join(", ")}` : [],
    );
  // Once WireGuard is decided, its port is needed like any other.
  const blocked = blockedOn((port) => given === "wireguard" || port !== wireguardPort);
  const closedToWireguard = given ? [] : blockedOn((port) => port === wireguardPort);
  const { encryption, reasons, refusals } = chooseDefaultEncryption({
    given,
    isNewSwarm: !swarm,
    hasPublicAddress: nodeAddresses(plan).some(isPublicAddress),
    isEncryptedBelow: isOnEncryptingVpn(plan.hosts),
    problems: [...hostProblems, ...closedToWireguard],
  });
  if (blocked.length > 0 || (refusals.length > 0 && closedToWireguard.length > 0))
    writeStderr(`${firewallAdvice(plan)}\nFor another network, or behind NAT, ${otherAddresses}.\n\n`);
  refuseProblems([
    ...unlessIgnored(flags, "ports", blocked),
    ...unlessIgnored(
      flags,
      "ranges",
      joining.flatMap((host) => bridgeProblems(host, nodeAddresses(plan))),
    ),
    ...refusals,
  ]);
  const isVpnFallback = !swarm && roles.every(({ address }) => !address) && plan.hosts.some(vpnOf);
  return { ...plan, encryption, wireguardProblems: reasons, isVpnFallback };
}
