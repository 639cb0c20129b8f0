/** Finds the obstacles to a conversion in a host's set-up, as opposed to its containers, networks and volumes. */
import { statSync } from "node:fs";
import { join } from "node:path";
import { dict, list, str, struct } from "../base/go-json.ts";
import { isCheckout } from "../base/installation.ts";
import { bundledProgram, findProgram } from "../base/process/programs.ts";
import { isDirectory, namesIn } from "../base/storage/file.ts";
import { TASK_LABEL } from "../engine/swarm/task-label.ts";
import { spiFixOf } from "../swarm/manager/deciding/overlay/encryption.ts";
import { heldImageVolumes, IMAGE_VOLUMES_LABEL } from "../swarm/volumes/image-volumes.ts";
import { isBindPath } from "../swarm/volumes/storage.ts";
import type { EngineClient } from "./engines/client.ts";
import { dependentFindings, readDependents } from "./engines/dependents.ts";
import type { DockerInstallation } from "./engines/discovery.ts";
import { outdatedUnit } from "./engines/docker-units.ts";
import { executeProgram } from "./engines/processes.ts";
import { DROP_IN } from "./engines/unit.ts";
import { firewallFindings, readFirewallFacts } from "./firewall-findings.ts";
import { isThere } from "./host/files.ts";
import type { Inventory } from "./inventory.ts";
import { type DockerSettings, dockerSetting } from "./settings.ts";
import { confirm, refuse, warn } from "./swarm/findings.ts";
import type { LocalData, TakeoverFinding } from "./swarm/types.ts";

/** From this release on, a client's plain `volume prune` spares named volumes. */
const SAFE_PRUNE_SINCE = 23;
const IP6TABLES_SINCE = 27;

/** Refuses a swarm node that is locked or cannot start. It does not report its address, which a conversion needs. */
export const stateFindings = ({ info }: Inventory): TakeoverFinding[] =>
  info.Swarm.LocalNodeState === "locked"
    ? [refuse("this node", "it is locked", "run docker swarm unlock")]
    : info.Swarm.LocalNodeState === "error"
      ? [refuse("this node", "its swarm state has an error", "see docker info")]
      : [];

function clientVersion(program: string | undefined): string | undefined {
  try {
    return program && /version (\d[\d.]*)/.exec(executeProgram([program, "--version"]))?.[1];
  } catch {
    return undefined;
  }
}

/**
 * Warns if the `docker` client in Skein's package, which replaces a removed one, is older than the installed client.
 */
export function olderClient(
  bundled = clientVersion(isCheckout() ? undefined : bundledProgram("docker")),
  current = bundled && clientVersion(findProgram("docker")),
): TakeoverFinding[] {
  const own = Number.parseInt(bundled ?? "", 10);
  const theirs = Number.parseInt(current ?? "", 10);
  if (!(own < theirs)) return [];
  const prune =
    own < SAFE_PRUNE_SINCE && theirs >= SAFE_PRUNE_SINCE ? ", whose plain volume prune also deletes named volumes" : "";
  const problem = `removing its package would replace ${current} with Skein's ${bundled}${prune}`;
  return [warn("docker client", problem, "keep the package of Docker's client installed")];
}

export async function takeoverHostFindings(
  docker: DockerInstallation,
  settings: DockerSettings,
  { info, networks }: Inventory,
): Promise<TakeoverFinding[]> {
  const findings = olderClient();
  findings.push(...firewallFindings(await readFirewallFacts(networks)));
  const filtersIpv6 =
    dockerSetting(settings, "ip6tables") || String(Number.parseInt(info.ServerVersion, 10) >= IP6TABLES_SINCE);
  for (const { Name, Driver, EnableIPv6, Internal } of filtersIpv6 === "false" ? networks : []) {
    if (Driver !== "bridge" || !EnableIPv6 || Internal) continue;
    const problem =
      "this Docker leaves its IPv6 traffic alone, while Skein masquerades it and admits only published ports";
    const remedy =
      "if its containers are reached at their own addresses, create it with gateway_mode_ipv6=routed afterwards";
    findings.push(confirm(`network ${Name}`, problem, remedy));
  }
  if (namesIn(join(docker.root, "buildkit/content/blobs/sha256")).length > 0) {
    findings.push(warn("build cache", "it stays behind", "expect the first builds to take longer"));
  }
  if (!docker.isUnit) return findings;
  findings.push(...dependentFindings(readDependents("Docker"), "Skein"), ...outdatedUnit());
  if (isThere(DROP_IN)) findings.push(refuse(DROP_IN, "the takeover would overwrite it", "rename it"));
  return findings;
}

const listedNetwork = struct({ Name: str, Driver: str, Options: dict(str) });

/**
 * On a worker, reports a Docker release whose overlay encryption is incompatible with Skein's. A worker knows neither
 * the other nodes' releases nor all networks, so the whole swarm is assumed to run the worker's release.
 */
export async function encryptionFindings(
  client: Pick<EngineClient, "get">,
  { info }: Pick<Inventory, "info">,
): Promise<TakeoverFinding[]> {
  const fix = spiFixOf(info.ServerVersion);
  if (!fix || info.Swarm.LocalNodeState !== "active" || info.Swarm.ControlAvailable) return [];
  const problem = `Docker ${info.ServerVersion} cannot exchange encrypted traffic with Skein`;
  const remedy = `upgrade every node of the swarm to Docker ${fix} or later`;
  const networks = await client.get("/networks", list(listedNetwork));
  const encrypted = networks.filter(({ Driver, Options }) => Driver === "overlay" && "encrypted" in Options);
  if (encrypted.length > 0) return encrypted.map(({ Name }) => refuse(`network ${Name}`, problem, remedy));
  return [confirm("swarm", problem, `${remedy}, or accept this if it has no encrypted network`)];
}

export function localDataOf({ tasks, volumes }: Pick<Inventory, "tasks" | "volumes">): LocalData {
  const isRemote = (name: string) =>
    volumes.some(
      ({ Name, Options }) => Name === name && Options.type && !/^(none|ext\d|xfs|btrfs)$/.test(Options.type),
    );
  // System paths do not count as data: services mount them for the host's own state, such as /etc/localtime.
  const isData = (path: string) =>
    !/^\/$|^\/(dev|etc|proc|run|sys|var\/run)(\/|$)/.test(path) &&
    (isDirectory(path) || statSync(path, { throwIfNoEntry: false })?.isFile() === true);
  return {
    runningTasks: new Set(tasks.map(({ Config }) => Config.Labels[TASK_LABEL] ?? "")),
    isOnThisHost: (source) => (isBindPath(source) ? isData(source) : !isRemote(source)),
    heldImageVolumes: new Map(
      volumes
        .filter(({ Labels }) => IMAGE_VOLUMES_LABEL in Labels)
        .map(({ Name, Labels }) => [Name, heldImageVolumes(Labels)]),
    ),
  };
}
