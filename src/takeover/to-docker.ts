/**
 * The steps from Skein back to Docker, and those that undo them. Docker first runs outside the swarm to receive the
 * host's state: a task that started earlier would get an empty volume.
 */
import { mkdirSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { removeTree } from "../base/storage/remove-tree.ts";
import {
  forgetDockerRoot,
  hideFromDockerPaths,
  isInSharedDirectory,
  showAtDockerPaths,
} from "../engine/former-docker-root.ts";
import { isWithin } from "../kernel/mounts/mount-table.ts";
import { stopResolvers, tearDownHost } from "../network/controller.ts";
import {
  bringUp,
  compareObjects,
  compareSwarm,
  keptSwarmDir,
  STOP_ENGINE,
  startUnits,
  stopSource,
  summaryOf,
  swarmDir,
} from "./common-steps.ts";
import { allowSkein, stopSurvivors } from "./engines/control.ts";
import { revertDropIn } from "./engines/unit.ts";
import { removeDockerRemains } from "./host/docker-remains.ts";
import {
  dockerIdOf,
  removedAtStart,
  retireContainers,
  syncContainers,
  syncLate,
  syncNetworks,
} from "./host/docker-state.ts";
import { isEmpty, isThere, keptDir, move } from "./host/files.ts";
import { namesIn } from "../base/storage/file.ts";
import { addDockerDigests, copyImagesToDocker } from "./host/images.ts";
import { skeinLayers } from "./host/layers.ts";
import { forgetPluginVolumes, PluginMove, registerPluginVolumes, stillMounted } from "./host/plugins.ts";
import { addContainers, removeContainers, withRuntime } from "./host/skein-state.ts";
import { disposableContainers } from "./host/stored-objects.ts";
import { COPIED, keptVolumes, outdatedIn, VolumeMove, volumesOf } from "./host/volumes.ts";
import {
  engineInfo,
  type InspectedVolume,
  isSameJson,
  listedImage,
  takeInventory,
  usesContainerdStore,
} from "./inventory.ts";
import { archivedJournal } from "./journal.ts";
import { revertSettings } from "./settings.ts";
import type { ConversionPlan, TakeoverContext } from "./steps.ts";
import { swarmTakeover } from "./swarm/index.ts";

export function toDocker(ctx: TakeoverContext): ConversionPlan {
  const { docker, skein, installation, journal, conversion, out, unlockKey } = ctx;
  const { dataRoot, configFile } = installation;
  const { stamp } = conversion;
  const config = installation.config();
  const volumes = new VolumeMove(skein, docker, stamp);
  const plugins = new PluginMove(skein, docker, stamp);
  const directories = new VolumeDirectories(ctx);
  const dockerInfo = async () => {
    await docker.start();
    return await docker.client.get("/info", engineInfo);
  };
  const containerSync = async () => {
    const { containers: all, networks } = conversion;
    const imageIdOf = (id: string) => conversion.images[id]?.Id ?? id;
    return { docker, info: await dockerInfo(), all, networks, imageIdOf, pathOf, save: ctx.save };
  };
  const pathOf = (path: string) =>
    isInSharedDirectory(path, dataRoot) ? docker.root + path.slice(dataRoot.length) : path;
  const uncover = () => hideFromDockerPaths(dataRoot, docker.root);
  return {
    steps: [
      {
        name: "uncover",
        title: `Unmounting Skein's directories in ${docker.root}`,
        // Unmount early only if the volumes are copied into a directory that these mounts hide. Otherwise the mounts
        // stay while the containers run, so that backup jobs still find the volumes.
        isNeeded: volumes.isCopy && isWithin(keptVolumes(docker, stamp), volumesOf(docker)),
        repeats: () => true,
        run: uncover,
      },
      ...stopSource(ctx, skein, { volumes, layers: skeinLayers(config) }),
      {
        name: "kernel",
        title: "Removing Skein's networks",
        async run() {
          uncover();
          await stopResolvers(join(config.runDir, "dns"));
          await tearDownHost(join(config.runDir, "netns"), config.meshRouting);
          for (const volume of conversion.volumes) directories.restore(volume);
          for (const name of stillMounted(skein))
            out.problem(`the plugin of the volume ${name} has not answered Unmount, and may still have it mounted`);
          plugins.move(conversion.plugins);
        },
      },
      {
        name: "images",
        title: "Starting Docker outside the swarm, and copying new images",
        async run() {
          await docker.start();
          const images = await withRuntime(config, (runtime) =>
            copyImagesToDocker(runtime.images, docker.client, dataRoot, out),
          );
          conversion.images = Object.fromEntries(images);
        },
      },
      {
        name: "volumes",
        title: volumes.isCopy ? "Copying what has changed in the volumes" : "Moving volumes",
        async run() {
          await docker.start();
          for (const volume of conversion.volumes) {
            const { Name, Labels, Options } = volume;
            await docker.client.call("POST", "/volumes/create", { Name, Labels, DriverOpts: Options });
            volumes.move(volume);
          }
          for (const name of conversion.strays) volumes.moveStray(name);
          await registerPluginVolumes(docker.client, conversion.pluginVolumes);
        },
      },
      {
        name: "containers",
        title: "Copying networks and containers",
        async run() {
          const sync = await containerSync();
          const late = removedAtStart(sync.all);
          await retireContainers(docker, sync.all, out);
          await syncNetworks(docker, sync.networks);
          await syncContainers(
            sync,
            sync.all.filter((container) => !late.includes(container)),
          );
        },
      },
      {
        name: "digests",
        title: "Restoring image digests",
        async run() {
          const info = await dockerInfo();
          const missing = [];
          for (const image of Object.values(conversion.images)) {
            for (const name of image.RepoDigests) {
              if (await docker.client.find(`/images/${name}/json`, listedImage)) continue;
              if (usesContainerdStore(info)) out.say(`  Docker will pull ${name} when it is used by its digest`);
              else missing.push(image);
            }
          }
          if (missing.length === 0) return;
          await docker.stop();
          addDockerDigests(docker.root, info.Driver, missing);
        },
      },
      {
        name: "swarm",
        title: "Exporting the swarm's state",
        isNeeded: conversion.inSwarm,
        // Without systemd, nothing keeps Docker from starting on the exported state after a reboot.
        commits: true,
        async run() {
          await docker.stop();
          const dockerDir = swarmDir(docker);
          if (isThere(dockerDir) && namesIn(dockerDir).length === 0) rmdirSync(dockerDir);
          const location = {
            dockerDir,
            skeinDir: keptSwarmDir(skein, conversion),
            nodeAddr: conversion.info.Swarm.NodeAddr,
          };
          const dockerVersion = journal.run.info.ServerVersion;
          conversion.summary = summaryOf(await swarmTakeover.exportSwarm({ ...location, unlockKey }, dockerVersion));
        },
      },
      ...bringUp(ctx, docker, {
        idOf: dockerIdOf,
        beforeContainers: async () => syncLate(await containerSync(), removedAtStart(conversion.containers), out),
      }),
      compareSwarm(ctx, docker),
      compareObjects(ctx, docker),
      startUnits(ctx, docker),
      {
        name: "clear",
        title: "Removing Skein's copies of the containers and volumes",
        async run() {
          const ids = [...conversion.containers.map(({ before }) => before.Id), ...disposableContainers(dataRoot)];
          await withRuntime(config, (runtime) => removeContainers(dataRoot, runtime, ids));
          volumes.removeIncoming();
          const kept = keptVolumes(skein, stamp);
          const copies = [
            ...outdatedIn(kept),
            ...["containers", "plugins.copied"].map((name) => join(keptDir(skein, stamp), name)),
          ];
          forgetPluginVolumes(skein);
          for (const dir of [join(dataRoot, "network"), ...copies]) removeTree(dir);
          if (isEmpty(kept)) rmdirSync(kept);
          for (const name of namesIn(kept)) out.say(`  files that a mount had covered stay in ${join(kept, name)}`);
          forgetDockerRoot(dataRoot);
          revertSettings(configFile, journal.settings);
          revertDropIn(journal.dropIn);
          allowSkein(dataRoot);
        },
      },
      {
        name: "finish",
        title: `This host runs Docker again. Skein's images stay in ${dataRoot}.`,
        run() {
          conversion.finished = true;
        },
      },
    ],
    undo: () => [
      {
        name: "undo: state",
        title: "Returning everything to Skein",
        isNeeded: conversion.done.includes(STOP_ENGINE),
        async run() {
          const isUp = docker.isRunning() && (await docker.client.ping()) === "docker";
          const created = isUp ? (await takeInventory(docker.client)).networks : [];
          await docker.stop();
          await stopSurvivors(docker.root);
          uncover();
          if (conversion.inSwarm) move(swarmDir(docker), join(keptDir(docker, stamp), `swarm.${Date.now()}`));
          await removeDockerRemains(journal.dockerRunDir, [
            ...journal.run.networks,
            ...conversion.networks,
            ...created,
          ]);
          for (const volume of conversion.volumes) {
            volumes.undo(volume);
            directories.keep(volume);
            volumes.restore(volume.Name);
          }
          for (const name of conversion.strays) volumes.undoStray(name);
          plugins.undo(conversion.plugins);
          move(keptSwarmDir(skein, conversion), swarmDir(skein));
        },
      },
      {
        name: "undo: containers",
        title: "Restoring containers that had --rm",
        isNeeded: conversion.containers.some(({ vanished }) => vanished),
        async run() {
          await skein.stop();
          const deleted = conversion.containers.filter(
            ({ vanished, before }) => vanished && !isThere(join(dataRoot, "containers", before.Id, "container.json")),
          );
          await withRuntime(config, (runtime) => addContainers(config, runtime, conversion, deleted));
        },
      },
      ...bringUp(ctx, skein, { idOf: ({ before }) => before.Id }),
      startUnits(ctx, skein),
    ],
    undone() {
      volumes.removeIncoming();
      for (const problem of showAtDockerPaths(dataRoot)) out.problem(problem);
      journal.back = undefined;
      ctx.save();
    },
  };
}

/** Ends a finished return: without a journal, this host is an ordinary Docker host. */
export const archiveJournal = (dataRoot: string, stamp: string): void => move(...archivedJournal(dataRoot, stamp));

/** Restores Docker's volume directories, which hold the volumes' options and which the takeover has set aside. */
class VolumeDirectories {
  readonly #ctx: TakeoverContext;
  readonly #kept: string;
  readonly #before: ReadonlyMap<string, InspectedVolume>;

  constructor(ctx: TakeoverContext) {
    this.#ctx = ctx;
    this.#kept = keptVolumes(ctx.docker, ctx.journal.run.stamp);
    this.#before = new Map(ctx.journal.run.volumes.map((volume) => [volume.Name, volume]));
  }

  /** A volume that was created again with other settings is a new one for Docker too. */
  #isUnchanged({ Name, Labels, Options }: InspectedVolume): boolean {
    const before = this.#before.get(Name);
    return before !== undefined && isSameJson([before.Labels, before.Options], [Labels, Options]);
  }

  /** Gives Docker its directory back, without files. dockerd must be stopped. */
  restore(volume: InspectedVolume): void {
    const kept = join(this.#kept, volume.Name);
    const dir = join(volumesOf(this.#ctx.docker), volume.Name);
    const isUnchanged = this.#isUnchanged(volume);
    // Docker may have been started and used since the takeover.
    if (!isUnchanged || isThere(kept) || namesIn(join(dir, "_data")).length > 0) this.#setAside(volume.Name);
    if (!isUnchanged) return;
    move(join(kept, "_data.copied"), join(`${this.#kept}.copied`, volume.Name));
    move(join(kept, COPIED), join(`${this.#kept}.copied`, COPIED, volume.Name));
    if (isThere(kept)) mkdirSync(join(kept, "_data"), { recursive: true, mode: 0o755 });
    move(kept, dir);
  }

  /** Undoes `restore`, once the files have returned to Skein. */
  keep(volume: InspectedVolume): void {
    const kept = join(this.#kept, volume.Name);
    const dir = join(volumesOf(this.#ctx.docker), volume.Name);
    if (this.#isUnchanged(volume) && !isThere(kept)) move(dir, kept);
    else this.#setAside(volume.Name);
  }

  #setAside(name: string): void {
    const { docker, conversion } = this.#ctx;
    move(join(volumesOf(docker), name), join(keptVolumes(docker, conversion.stamp), `${name}.${Date.now()}`));
  }
}
