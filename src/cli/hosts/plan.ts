/** Decides each host's role, and describes what `skein hosts add` will do. This file does no I/O. */
import { invalid } from "../../base/errors.ts";
import { canonicalIp } from "../../base/net/address.ts";
import type { DefaultEncryption } from "../../base/net/default-encryption.ts";
import { WIREGUARD_PORT } from "../../base/net/port-probe.ts";
import { isPublicAddress } from "../../base/policy/destinations.ts";
import { count, shown } from "../../base/text.ts";
import { table } from "../show/table.ts";
import { MANAGER_PORT, swarmPorts } from "./addresses.ts";
import { isMember, needsPackage, overlapsOf, overlayPools } from "./checks.ts";
import type { SurveyedHost, VpnInterface } from "./facts.ts";
import { firewallRules } from "./firewalls.ts";
import type { ExistingSwarm } from "./swarm.ts";

export interface RoleFlags {
  readonly manager?: readonly string[];
  readonly advertiseAddr?: readonly string[];
}

export type HostStep = "install" | "add to group" | "create swarm" | "join" | "promote";

export interface PlannedHost {
  readonly host: SurveyedHost;
  readonly isManager: boolean;
  readonly steps: readonly HostStep[];
  /** Empty until the probes have chosen one. */
  readonly address: string;
  readonly isBehindNat?: boolean;
}

export interface SetupPlan {
  readonly swarm: ExistingSwarm | undefined;
  /** The host that creates the swarm comes first. */
  readonly hosts: readonly PlannedHost[];
  /** The address pool of a new swarm. */
  readonly pool: string;
  readonly encryption: DefaultEncryption;
  /** Why a new swarm cannot use WireGuard. */
  readonly wireguardProblems?: readonly string[];
  /** Whether the addresses are those of a VPN, although neither the user nor an existing swarm has chosen it. */
  readonly isVpnFallback?: boolean;
}

export const dataPortOf = (swarm: ExistingSwarm | undefined): number => swarm?.dataPort || 4789;

function hostNamed(hosts: readonly SurveyedHost[], flag: string, given: string): SurveyedHost {
  const [found, ...more] = hosts.filter(({ name, session: { login } }) =>
    [name, login, login.replace(/^.*@|:\d+$/g, "")].includes(given),
  );
  if (!found || more.length > 0)
    throw invalid(`${flag}: "${given}" must be the login or name of exactly one listed host`);
  return found;
}

function chosenAddresses(hosts: readonly SurveyedHost[], values: readonly string[]): Map<SurveyedHost, string> {
  return new Map(
    values.map((value) => {
      const [, name = "", given = ""] = /^(.+)=(.+)$/.exec(value) ?? [];
      const address = canonicalIp(given);
      if (!address) throw invalid(`--advertise-addr: expected HOST=ADDRESS with an IP address, not "${value}"`);
      const host = hostNamed(hosts, "--advertise-addr", name);
      if (isMember(host) && host.engine?.address !== address)
        throw invalid(
          `--advertise-addr: ${host.name} is a node already, and keeps the address ${host.engine?.address}`,
        );
      return [host, address];
    }),
  );
}

/** `foundBehindNat` has the hosts that are about to join, and that the probes did not reach. */
export function planHosts(
  hosts: readonly SurveyedHost[],
  swarm: ExistingSwarm | undefined,
  flags: RoleFlags,
  foundBehindNat: readonly SurveyedHost[] = [],
): PlannedHost[] {
  const isBehindNat = (host: SurveyedHost) =>
    foundBehindNat.includes(host) || swarm?.nodes.some((node) => node.isBehindNat && node.id === host.engine?.nodeId);
  const reachable = hosts.filter((host) => !isBehindNat(host));
  const addresses = chosenAddresses(hosts, flags.advertiseAddr ?? []);
  const managers =
    flags.manager?.map((name) => hostNamed(hosts, "--manager", name)) ??
    (swarm
      ? reachable.filter(({ name }) => swarm.pendingManagers.includes(name))
      : reachable.slice(0, reachable.length >= 3 ? 3 : 1));
  const unfit = managers.find(isBehindNat);
  if (unfit) throw invalid(`--manager: ${unfit.name} is behind NAT, but a manager must be reachable by all nodes`);
  const founder = swarm ? undefined : managers[0];
  return [...new Set(founder ? [founder, ...hosts] : hosts)].map((host) => {
    const wasManager = swarm?.nodes.some(({ id, isManager }) => isManager && id === host.engine?.nodeId) ?? false;
    const steps: HostStep[] = [];
    if (needsPackage(host)) steps.push("install");
    if (host.session.user !== "root" && !host.groups.includes("docker")) steps.push("add to group");
    if (!isMember(host)) steps.push(host === founder ? "create swarm" : "join");
    if (managers.includes(host) && !wasManager && host !== founder) steps.push("promote");
    const address = (isMember(host) ? host.engine?.address : addresses.get(host)) ?? "";
    return {
      host,
      isManager: wasManager || managers.includes(host),
      steps,
      address,
      ...(isBehindNat(host) && { isBehindNat: true }),
    };
  });
}

/** The ports on which a host will begin to listen. */
export const newPortsOf = ({ host, steps }: PlannedHost, swarm: ExistingSwarm | undefined): string[] => [
  ...(steps.includes("create swarm") || steps.includes("promote") ? [`${MANAGER_PORT}/tcp`] : []),
  ...(isMember(host) ? [] : swarmPorts(dataPortOf(swarm))),
];

const nodesOf = ({ swarm, hosts }: Pick<SetupPlan, "swarm" | "hosts">) => [...(swarm?.nodes ?? []), ...hosts];

export const hasNatNodes = (plan: Pick<SetupPlan, "swarm" | "hosts">): boolean =>
  nodesOf(plan).some(({ isBehindNat }) => isBehindNat);

/** The addresses at which nodes are reached. Those behind NAT have none. */
export const nodeAddresses = (plan: Pick<SetupPlan, "swarm" | "hosts">): string[] => [
  ...new Set(nodesOf(plan).flatMap(({ address, isBehindNat }) => (isBehindNat ? [] : (canonicalIp(address) ?? [])))),
];

export const vpnOf = ({ host, address }: PlannedHost): VpnInterface | undefined =>
  host.vpns.find((vpn) => vpn.address === address);

export const isOnEncryptingVpn = (hosts: readonly PlannedHost[]): boolean =>
  hosts.every((host) => vpnOf(host)?.protocol);

export function firewallAdvice(plan: Pick<SetupPlan, "swarm" | "hosts">): string {
  const hosts = plan.hosts.filter(({ isBehindNat }) => !isBehindNat).map(({ host }) => host);
  const unlisted =
    plan.swarm?.nodes.filter(
      ({ id, isBehindNat }) => !isBehindNat && !hosts.some(({ engine }) => engine?.nodeId === id),
    ) ?? [];
  return firewallRules(
    hosts,
    unlisted.map(({ name }) => name),
    nodeAddresses(plan),
    dataPortOf(plan.swarm),
    hasNatNodes(plan),
  );
}

function vpnNotes({ hosts, isVpnFallback }: SetupPlan): string[] {
  const notes: string[] = [];
  if (isVpnFallback)
    notes.push(
      "The swarm uses a VPN, because no other network was seen to connect the hosts on its ports. To use another, " +
        "give a host's address there with --advertise-addr HOST=ADDRESS.",
    );
  if (hosts.some((host) => vpnOf(host)?.protocol === "Tailscale"))
    notes.push("Disable Tailscale's key expiry for these hosts: a node whose key expires loses the swarm.");
  return notes;
}

const NAT_NOTE =
  `A node behind NAT needs no open port, but must reach TCP ${MANAGER_PORT} on the managers and UDP ${WIREGUARD_PORT} on all ` +
  "other nodes that are not behind NAT. It cannot become a manager. Where it has no direct path to a node, a manager " +
  "forwards their traffic, and sees its plaintext.";

function encryptionNote(plan: SetupPlan): string {
  const { encryption, wireguardProblems = [] } = plan;
  if (encryption === "wireguard")
    return `New overlay networks are encrypted with WireGuard, on UDP port ${WIREGUARD_PORT}.`;
  if (isOnEncryptingVpn(plan.hosts) && !(plan.swarm && nodeAddresses(plan).some(isPublicAddress))) {
    const protocols = new Set(plan.hosts.map((host) => vpnOf(host)?.protocol));
    return `The hosts' interfaces encrypt their traffic with ${[...protocols].join(" and ")}, so overlay networks do not encrypt it again.`;
  }
  const where = nodeAddresses(plan).some(isPublicAddress) ? ", although the swarm uses public addresses" : "";
  const why = wireguardProblems.length > 0 ? `, because ${shown(wireguardProblems)}` : "";
  return `Traffic between the hosts' containers is unencrypted by default${where}${why}. To change that later, run: skein swarm encryption wireguard`;
}

function planNotes(plan: SetupPlan): string[] {
  const { swarm, hosts, pool } = plan;
  const taking = (...wanted: HostStep[]) =>
    hosts.filter(({ steps }) => wanted.some((step) => steps.includes(step))).map(({ host }) => host);
  const notes: string[] = [];
  if (!swarm && pool !== overlayPools[0]) notes.push(`Overlay networks take their subnets from ${pool}.`);
  for (const overlap of swarm?.pools.flatMap((cidr) => overlapsOf(taking("join"), cidr, "the swarm's address pool")) ??
    [])
    notes.push(`Give new overlay networks a --subnet, because ${overlap}.`);
  const newManagers = taking("create swarm", "promote").length;
  const managers = newManagers + (swarm?.nodes.filter(({ isManager }) => isManager).length ?? 0);
  if (newManagers > 0 && managers % 2 === 0)
    notes.push(
      `${managers} managers survive no more failures than ${managers - 1}, because a majority must be running.`,
    );
  const reachableNodes = [...(swarm?.nodes ?? []), ...hosts.filter(({ steps }) => steps.includes("join"))].filter(
    ({ isBehindNat }) => !isBehindNat,
  ).length;
  if (swarm && managers === 1 && reachableNodes >= 3)
    notes.push(
      "The swarm keeps its only manager. Three would survive the loss of one; --manager HOST promotes a listed host.",
    );
  const users = taking("add to group").map(({ session }) => session.login);
  if (users.length > 0) notes.push(`Added to the group docker, which is root access to the host: ${users.join(", ")}.`);
  if (taking("install").length > 0)
    notes.push(
      "The bundled containerd comes from Debian, and is past its upstream support. For production, also install " +
        "a supported release in /usr/local/bin; Skein then uses that.",
    );
  if (taking("create swarm", "join").length === 0) return notes;
  notes.push(...vpnNotes(plan), encryptionNote(plan), ...(hasNatNodes(plan) ? [NAT_NOTE] : []));
  if (nodeAddresses(plan).some(isPublicAddress)) notes.push(`No firewall is changed. ${firewallAdvice(plan)}`);
  return notes;
}

export function setupPlanText(plan: SetupPlan): string {
  const { swarm, hosts } = plan;
  const heading = swarm
    ? `Swarm: ${swarm.id}, with ${count(swarm.nodes.length, "node")}`
    : "Swarm: a new one. To extend a swarm instead, list one of its hosts too, or use --context.";
  const rows = hosts.map((planned) => {
    const { host, isManager, address, steps } = planned;
    const network = planned.isBehindNat
      ? "behind NAT"
      : (vpnOf(planned)?.device ?? (isPublicAddress(address) ? "public" : "private"));
    const role = isManager ? "manager" : "worker";
    return [host.name, host.session.login, role, `${address} (${network})`, steps.join(", ") || "none"];
  });
  const notes = planNotes(plan).map((note) => `${note}\n`);
  return `${heading}\n\n${table(["HOST", "LOGIN", "ROLE", "ADDRESS", "STEPS"], rows)}\n${notes.join("")}`;
}
