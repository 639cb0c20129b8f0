/** Finds the obstacles among a host's containers, networks and volumes. Skein's own validators decide. */
import { compareVersions } from "../base/process/programs.ts";
import type { DaemonConfig } from "../daemon/settings.ts";
import { validateConfig } from "../engine/containers/config/validate.ts";
import { checkSettings } from "../engine/containers/lifecycle/create.ts";
import { verifyOptions } from "../engine/store/volume-options.ts";
import { checkParent } from "../runtime/cgroups.ts";
import { hostConfigOf, plannedMounts } from "./host/container-record.ts";
import { ENDPOINT_MAC_SINCE } from "./host/docker-state.ts";
import { isPrimaryNetwork } from "./host/fixed-addresses.ts";
import { hasJsonLog, hasOverlayLayers } from "./host/layers.ts";
import { namesInSkein, specOf } from "./host/skein-state.ts";
import type { EngineRoot } from "./host/volumes.ts";
import { isOnSwarmNetwork } from "./host/workloads.ts";
import {
  type HostEngineInfo,
  type InspectedContainer,
  type Inventory,
  inspectedName,
  isStandardRuntime,
  lacksIpv4,
  serviceOf,
  workloadLabel,
} from "./inventory.ts";
import { confirm, refuse, rejection, warn } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

/** Turns a validator's error into a refusal. */
function validated(object: string, remedy: string, validate: () => void): TakeoverFinding[] {
  const problem = rejection(validate);
  return problem === undefined ? [] : [refuse(object, problem, remedy)];
}

/** What stands in the way of moving Docker's objects to Skein. */
export function takeoverFindings(inventory: Inventory, config: DaemonConfig): TakeoverFinding[] {
  const { info, containers, tasks, networks, volumes } = inventory;
  const taken = namesInSkein(config.dataRoot);
  const clashes = (kind: keyof typeof taken, names: readonly string[]) =>
    names
      .filter((name) => taken[kind].has(name))
      .map((name) =>
        refuse(
          `${kind} ${name}`,
          `${config.dataRoot} has a ${kind} of this name`,
          "remove one, or give skeind an empty data-root",
        ),
      );
  const userNetworks = networks.filter(({ Name }) => Name !== "bridge" && Name !== "docker_gwbridge");
  return [
    ...info.SecurityOptions.flatMap((option) => /^name=(userns|rootless|selinux)\b/.exec(option)?.[1] ?? []).map(
      (name) => refuse("Docker", `it runs with ${name}, which Skein does not support`, "keep Docker on this host"),
    ),
    ...[...containers, ...tasks].flatMap((container) =>
      validated(workloadLabel(container), "recreate it without this option, or remove it", () => {
        const host = hostConfigOf(container, info, config);
        validateConfig(container.Config, host);
        checkParent(config.cgroups.driver, host.CgroupParent);
        if (serviceOf(container)) return;
        // Image mounts cannot be planned before their images have been copied.
        if (!host.Mounts.some(({ Type }) => Type === "image"))
          plannedMounts(container, config.dataRoot, () => undefined);
        for (const [name, settings] of Object.entries(container.NetworkSettings.Networks)) {
          checkSettings(name, { ...settings, Aliases: [] }, undefined);
        }
      }),
    ),
    ...(hasOverlayLayers(info) ? [] : containers).map((container) =>
      confirm(
        workloadLabel(container),
        `its writable layer cannot be read from this Docker's ${info.Driver} storage, and stays behind`,
        "copy the files that it needs into a volume",
      ),
    ),
    ...networks.flatMap((network) =>
      validated(`network ${network.Name}`, "remove it; Skein has no network or IPAM plugins", () => {
        const { ipam } = specOf(network);
        if (ipam.driver !== "default") throw new Error(`it uses the IPAM plugin ${ipam.driver}`);
      }),
    ),
    ...volumes.flatMap(({ Name, Driver, Options }) =>
      validated(`volume ${Name}`, "copy its files to a plain local volume, and remove it", () => {
        if (Driver === "local") verifyOptions(Name, Options);
      }),
    ),
    ...clashes("container", containers.map(inspectedName)),
    ...clashes(
      "network",
      userNetworks.map(({ Name }) => Name),
    ),
    ...clashes(
      "volume",
      volumes.map(({ Name }) => Name),
    ),
  ];
}

/** Docker ignores mount options that it does not know. These are the releases that introduced them. */
const mountFeatures = [
  { since: 26, what: "a volume subpath", isUsed: (mount: MountOf) => Boolean(mount.VolumeOptions?.Subpath) },
  { since: 28, what: "an image mount", isUsed: (mount: MountOf) => mount.Type === "image" },
];
const IPV6_ONLY_SINCE = 28;
const UMASK_SINCE = "29.8";
type MountOf = InspectedContainer["HostConfig"]["Mounts"][number];

/** What stands in the way of moving Skein's objects to this Docker. */
export function returnFindings({ containers, networks }: Inventory, docker: HostEngineInfo): TakeoverFinding[] {
  const version = docker.ServerVersion;
  const idOf = (name: string) => networks.find(({ Name }) => Name === name)?.Id;
  const lostLayer = `its writable layer cannot be written to Docker's ${docker.Driver} storage, and is deleted`;
  const ofContainers = containers.flatMap((container) => [
    ...mountFeatures
      .filter(({ since, isUsed }) => Number.parseInt(version, 10) < since && container.HostConfig.Mounts.some(isUsed))
      .map(({ what }) => refuse(workloadLabel(container), `Docker ${version} lacks ${what}`, "remove the container")),
    ...Object.entries(Number.parseInt(version, 10) < ENDPOINT_MAC_SINCE ? container.NetworkSettings.Networks : {})
      .filter(([name, { FixedMacAddress }]) => FixedMacAddress && !isPrimaryNetwork(container, name, idOf(name)))
      .map(([name]) =>
        confirm(
          workloadLabel(container),
          `Docker ${version} cannot keep its MAC address on ${name}`,
          "make that its first network",
        ),
      ),
    ...(container.HostConfig.Umask !== undefined && compareVersions(version, UMASK_SINCE) < 0
      ? [confirm(workloadLabel(container), `Docker ${version} would ignore its umask`, "set it in its command")]
      : []),
    ...[container.HostConfig.Runtime]
      .filter((name) => !isStandardRuntime(name) && !(name in docker.Runtimes))
      .map((name) =>
        confirm(
          workloadLabel(container),
          `Docker had no runtime ${name}, and would use its default`,
          "add it to daemon.json",
        ),
      ),
    ...(hasOverlayLayers(docker)
      ? []
      : [confirm(workloadLabel(container), lostLayer, "copy the files that it needs into a volume")]),
  ]);
  const ofNetworks = (Number.parseInt(version, 10) < IPV6_ONLY_SINCE ? networks.filter(lacksIpv4) : []).map(
    ({ Name }) => confirm(`network ${Name}`, `Docker ${version} would give it IPv4 addresses too`, "remove it"),
  );
  return [...ofContainers, ...ofNetworks];
}

/** Returns the warnings that apply in both directions of a conversion. */
export function commonFindings({ containers, networks, tasks }: Inventory, target: EngineRoot): TakeoverFinding[] {
  // Skein retries a failed start if the container has a restart policy.
  const isRetried = ({ HostConfig }: InspectedContainer) =>
    target.name === "Skein" && ["always", "unless-stopped"].includes(HostConfig.RestartPolicy.Name);
  return [
    ...containers
      .filter((container) => container.State.Running && !isRetried(container) && isOnSwarmNetwork(container, networks))
      .map((container) =>
        warn(
          workloadLabel(container),
          "it is on a swarm network, which it cannot join while this node is drained or paused",
          "do not drain this node, or start the container after you have activated the node",
        ),
      ),
    ...containers
      .filter((container) => !hasJsonLog(container) && container.HostConfig.LogConfig.Type !== "none")
      .map((container) =>
        warn(
          workloadLabel(container),
          `what the ${container.HostConfig.LogConfig.Type} log driver has stored on this host stays behind`,
          "save it with docker logs",
        ),
      ),
    ...containers
      .filter(({ HostConfig, State }) => HostConfig.AutoRemove && State.Running)
      .map((container) =>
        warn(
          workloadLabel(container),
          "it has --rm, so files that it creates outside volumes while it stops are lost",
          "let it finish",
        ),
      ),
    ...(tasks.length === 0
      ? []
      : [
          warn(
            "this node",
            "its tasks stop without being drained, and the swarm replaces them",
            "unless they keep data on this node, on a manager: docker node update --availability drain NODE",
          ),
        ]),
  ];
}
