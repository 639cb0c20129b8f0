/** Finds the obstacles among a host's containers, networks and volumes. Skein's own validators decide. */
import { join } from "node:path";
import type { DaemonConfig } from "../daemon/settings.ts";
import { validateConfig } from "../engine/containers/config/validate.ts";
import { checkSettings } from "../engine/containers/lifecycle/create.ts";
import { verifyOptions } from "../engine/volumes/options.ts";
import { mountPointsIn } from "../kernel/mounts/mount.ts";
import { checkParent } from "../runtime/cgroups.ts";
import { hostConfigOf, mountsOf } from "./host/container-record.ts";
import { hasJsonLog, hasOverlayLayers } from "./host/layers.ts";
import { namesInSkein, specOf } from "./host/skein-state.ts";
import { hasFiles } from "./host/volumes.ts";
import { type InspectedContainer, type Inventory, nameOf } from "./inventory.ts";
import { confirm, refuse, rejection, warn } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

/** Turns a validator's error into a refusal. */
function validated(object: string, remedy: string, validate: () => void): TakeoverFinding[] {
  const problem = rejection(validate);
  return problem === undefined ? [] : [refuse(object, problem, remedy)];
}

const serviceOf = ({ Config }: InspectedContainer): string => Config.Labels["com.docker.swarm.service.name"] ?? "";
const objectOf = (container: InspectedContainer): string =>
  serviceOf(container) ? `service ${serviceOf(container)}` : `container ${nameOf(container)}`;

/** What stands in the way of moving Docker's objects to Skein. */
export function takeoverFindings(inventory: Inventory, config: DaemonConfig, dockerRoot: string): TakeoverFinding[] {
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
    ...[...containers, ...tasks].flatMap((container) => [
      ...validated(objectOf(container), "recreate it without this option, or remove it", () => {
        const host = hostConfigOf(container, info, config);
        validateConfig(container.Config, host);
        checkParent(config.cgroups.driver, host.CgroupParent);
        if (serviceOf(container)) return;
        // Image mounts cannot be planned before their images have been copied.
        if (!host.Mounts.some(({ Type }) => Type === "image")) mountsOf(container, config.dataRoot, () => undefined);
        for (const [name, settings] of Object.entries(container.NetworkSettings.Networks)) {
          checkSettings(name, { ...settings, Aliases: [] }, undefined);
        }
      }),
      ...container.Mounts.filter(
        ({ Type, Source }) => Type === "bind" && `${Source}/`.startsWith(`${dockerRoot}/`),
      ).map(({ Source }) =>
        warn(
          objectOf(container),
          `it mounts ${Source}, which is Docker's`,
          `mount the same path below ${config.dataRoot}`,
        ),
      ),
    ]),
    ...(hasOverlayLayers(info) ? [] : containers).map((container) =>
      confirm(
        objectOf(container),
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
        if (Driver !== "local") throw new Error(`it uses the plugin ${Driver}, and Skein has no volume plugins`);
        verifyOptions(Name, Options);
      }),
    ),
    ...clashes("container", containers.map(nameOf)),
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
  { since: 26, what: "a volume subpath", isUsed: (one: MountOf) => Boolean(one.VolumeOptions?.Subpath) },
  { since: 28, what: "an image mount", isUsed: (one: MountOf) => one.Type === "image" },
];
type MountOf = InspectedContainer["HostConfig"]["Mounts"][number];

/** What stands in the way of moving Skein's objects to this release of Docker. */
export function returnFindings({ containers }: Inventory, dockerVersion: string): TakeoverFinding[] {
  return containers.flatMap((container) =>
    mountFeatures
      .filter(
        ({ since, isUsed }) => Number.parseInt(dockerVersion, 10) < since && container.HostConfig.Mounts.some(isUsed),
      )
      .map(({ what }) => refuse(objectOf(container), `Docker ${dockerVersion} lacks ${what}`, "remove the container")),
  );
}

/** What applies in both directions. `root` is the source engine's. */
export function commonFindings({ containers, tasks, volumes }: Inventory, root: string): TakeoverFinding[] {
  return [
    ...volumes
      .filter(hasFiles)
      .flatMap(({ Name }) =>
        mountPointsIn(join(root, "volumes", Name)).map((path) =>
          refuse(
            `volume ${Name}`,
            `a file system is mounted at ${path}`,
            "unmount it, or use a volume with type and device",
          ),
        ),
      ),
    ...containers
      .filter((container) => !hasJsonLog(container) && container.HostConfig.LogConfig.Type !== "none")
      .map((container) =>
        warn(
          objectOf(container),
          `what the ${container.HostConfig.LogConfig.Type} log driver has stored on this host stays behind`,
          "save it with docker logs",
        ),
      ),
    ...containers
      .filter(({ HostConfig, State }) => HostConfig.AutoRemove && State.Running)
      .map((container) =>
        warn(
          objectOf(container),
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
            "on a manager: docker node update --availability drain NODE",
          ),
        ]),
  ];
}
