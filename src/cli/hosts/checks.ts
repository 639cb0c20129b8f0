/** Finds what speaks against installing on hosts. This file does no I/O. */
import { contains, formatSubnet, overlaps, parseIp, parseIpv4Subnet, type Subnet } from "../../base/net/address.ts";
import { compareVersions } from "../../base/process/programs.ts";
import { formatSize } from "../../base/size.ts";
import { ago } from "../../base/time/duration.ts";
import { defaultLocalPools } from "../../base/net/local-pools.ts";
import type { ClockOffset, SurveyedHost } from "./facts.ts";
import type { ExistingSwarm } from "./swarm.ts";

const NEEDED_GLIBC = "2.34";
/** The package with its files, and the gibibyte below which a node reports disk pressure. */
const INSTALL_BYTES = 2 * 2 ** 30;
const UPGRADE_BYTES = 2 ** 30;
const MAX_CLOCK_DIFFERENCE_MS = 10_000;
/** The default comes first. Clouds use the start of 10.0.0.0/8 most, and the last pool is outside the local networks' ones. */
export const overlayPools = [
  "10.0.0.0/8",
  ...Array.from({ length: 15 }, (_, index) => `10.${240 - 16 * index}.0.0/12`),
  "172.16.0.0/16",
];

export const isMember = ({ engine }: SurveyedHost): boolean => engine?.state === "active";
export const needsPackage = (host: SurveyedHost): boolean => !isMember(host) && (!host.isRunning || host.isUnfinished);

/** Returns the first reason why a host can be no node of `swarm`, which is undefined if it is yet to be created. */
export function hostObstacle(host: SurveyedHost, swarm: ExistingSwarm | undefined): string | undefined {
  const { engine } = host;
  if (host.system !== "Linux") return `runs ${host.system}, but Skein needs Linux`;
  if (!host.architecture) return `has the architecture ${host.cpu} bit, but Skein needs amd64 or arm64`;
  if (compareVersions(host.glibc || "0", NEEDED_GLIBC) < 0)
    return `has ${host.glibc ? `glibc ${host.glibc}` : "no glibc"}, but Skein needs glibc ${NEEDED_GLIBC}, as in Debian 12 and Ubuntu 22.04`;
  if (!engine && host.hasDocker)
    return "has Docker Engine. To keep its containers, volumes and swarm, install the package by hand and run skein takeover check there (docs/migrate.md); otherwise remove Docker";
  if (host.missingPrograms.length > 0) return `lacks ${host.missingPrograms.join(", ")}`;
  if (!engine && host.hasPackage && !host.isUnfinished)
    return "has Skein, but it is stopped; run systemctl start skeind there";
  if (!engine)
    return host.hasMembership
      ? "has the state of a swarm in /var/lib/skein/swarm; install by hand to resume it, or move it away"
      : undefined;
  if (engine.state === "inactive") return undefined;
  if (engine.state === "locked") return "is locked; run docker swarm unlock there";
  if (engine.state !== "active") return `is in a swarm with the state "${engine.state}"; see docker info there`;
  if (swarm?.nodes.some(({ id }) => id === engine.nodeId)) return undefined;
  return "belongs to another swarm. To give that up, run docker swarm leave there; to convert a Docker swarm, see skein takeover (docs/migrate.md)";
}

export function spaceProblems({ name, freeBytes, isRunning }: SurveyedHost): string[] {
  const needed = isRunning ? UPGRADE_BYTES : INSTALL_BYTES;
  const full = freeBytes.find(({ bytes }) => bytes < needed);
  return full ? [`${name} has ${formatSize(full.bytes)} free in ${full.path}, but needs ${formatSize(needed)}`] : [];
}

export function nameProblems(joining: readonly SurveyedHost[], swarm: ExistingSwarm | undefined): string[] {
  const remedy = "give it another with hostnamectl set-hostname";
  return joining.flatMap((host, index) => {
    const isSame = ({ name }: { name: string }) => name.toLowerCase() === host.name.toLowerCase();
    const subject = `${host.session.login} has the host name ${host.name}`;
    const other = joining.slice(0, index).find(isSame);
    if (other) return `${subject}, as ${other.session.login} has; ${remedy}`;
    const node = swarm?.nodes.find(isSame);
    if (!node) return [];
    const removal = `skein hosts remove ${node.id} --lost`;
    return `${subject}, as the node ${node.id} has; ${remedy}${node.isReady ? "" : `. If it replaces that node, run: ${removal}`}`;
  });
}

export function clockProblems(
  hosts: readonly SurveyedHost[],
  reference: { name: string; clock: ClockOffset },
): string[] {
  return hosts.flatMap(({ name, clock }) => {
    const difference = Math.max(clock.leastMs - reference.clock.mostMs, reference.clock.leastMs - clock.mostMs);
    if (difference <= MAX_CLOCK_DIFFERENCE_MS) return [];
    return `the clocks of ${name} and ${reference.name} differ by ${ago(difference)}; run timedatectl set-ntp true on both`;
  });
}

function rangeIn(host: SurveyedHost, cidr: string): Subnet | undefined {
  const subnet = parseIpv4Subnet(cidr);
  return subnet && host.ranges.find((range) => overlaps(range, subnet));
}

export const freeOverlayPool = (hosts: readonly SurveyedHost[]): string | undefined =>
  overlayPools.find((pool) => !hosts.some((host) => rangeIn(host, pool)));

/** Describes each host's network that `cidr` would hide from containers. */
export function overlapsOf(hosts: readonly SurveyedHost[], cidr: string, what: string): string[] {
  return hosts.flatMap((host) => {
    const range = rangeIn(host, cidr);
    return range ? `the network ${formatSubnet(range)} of ${host.name} overlaps ${what} (${cidr})` : [];
  });
}

/** A host's first two bridges avoid its routes, but not a peer that it reaches through its default route. */
export function bridgeProblems(host: SurveyedHost, peers: readonly string[]): string[] {
  if (host.hasOwnPools) return [];
  const pools = defaultLocalPools.map(({ base }) => base).filter((base) => !rangeIn(host, base));
  const remedy = "set default-address-pools in its /etc/docker/daemon.json";
  return pools.slice(0, 2).flatMap((pool) => {
    const subnet = parseIpv4Subnet(pool);
    const hidden = peers.find((peer) => [parseIp(peer)].some((ip) => ip && subnet && contains(subnet, ip)));
    return hidden
      ? `a bridge of ${host.name} would take its subnet from ${pool}, and hide the node at ${hidden}; ${remedy}`
      : [];
  });
}
