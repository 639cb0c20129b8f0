/** The steps from Docker to Skein, and those that undo them. */
import { rmdirSync } from "node:fs";
import { join } from "node:path";
import { readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";
import { removeTree } from "../base/storage/remove-tree.ts";
import { takeoverMarker } from "../daemon/docker-install.ts";
import { forgetDockerRoot, hideFromDockerPaths, setFormerDockerRoot } from "../engine/former-docker-root.ts";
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
import { applyDropIn, DROP_IN, revertDropIn } from "./engines/unit.ts";
import { removeDockerRemains } from "./host/docker-remains.ts";
import { dockerIdOf, syncLate } from "./host/docker-state.ts";
import { flush, isThere, move } from "./host/files.ts";
import { copyImagesToSkein, replaceRemovedImages } from "./host/images.ts";
import { dockerLayers } from "./host/layers.ts";
import { forgetPluginVolumes, PluginMove, writePluginVolumes } from "./host/plugins.ts";
import { addContainers, addNetworks, removeContainers, removeNetworks, withRuntime } from "./host/skein-state.ts";
import { VolumeMove, writeSkeinVolume } from "./host/volumes.ts";
import { inStartOrder } from "./host/workloads.ts";
import { archivedJournal } from "./journal.ts";
import { applySettings, revertSettings } from "./settings.ts";
import type { ConversionPlan, TakeoverContext } from "./steps.ts";
import { swarmTakeover } from "./swarm/index.ts";

export function toSkein(ctx: TakeoverContext): ConversionPlan {
  const { docker, skein, installation, journal, conversion, out, unlockKey } = ctx;
  const { dataRoot, configFile } = installation;
  const { info, stamp } = conversion;
  const volumes = new VolumeMove(docker, skein, stamp);
  const plugins = new PluginMove(docker, skein, stamp);
  const config = () => installation.config();
  const copyImages = async () => {
    await docker.start();
    const containers = conversion.containers.map(({ before }) => before);
    await withRuntime(config(), async ({ images }) => {
      await copyImagesToSkein(
        docker.client,
        containers.map(({ Image }) => Image),
        images,
        dataRoot,
        out,
      );
      await replaceRemovedImages(docker.client, containers, images, dataRoot, out);
    });
  };
  return {
    steps: [
      {
        name: "settings",
        title: `Writing ${configFile}`,
        isNeeded: journal.settings !== undefined,
        run: () => applySettings(configFile, journal.settings),
      },
      {
        name: "unit",
        title: `Writing ${DROP_IN}`,
        isNeeded: journal.dropIn !== "",
        run: () => applyDropIn(journal.dropIn),
      },
      { name: "images", title: "Copying images", run: copyImages },
      ...stopSource(ctx, docker, {
        volumes,
        layers: dockerLayers(info),
        async lastCall() {
          // Tasks may have pulled images meanwhile.
          await copyImages();
          writeFileAtomic(takeoverMarker(dataRoot), "");
        },
      }),
      {
        name: "volumes",
        title: volumes.isCopy ? "Copying what has changed in the volumes" : "Moving volumes",
        run() {
          for (const volume of conversion.volumes) {
            volumes.move(volume);
            writeSkeinVolume(skein, volume, conversion.held.includes(volume.Name));
          }
          for (const name of conversion.strays) volumes.moveStray(name);
          plugins.move(conversion.plugins);
          writePluginVolumes(skein, conversion.pluginVolumes);
          setFormerDockerRoot(dataRoot, docker.root);
          volumes.removeIncoming();
        },
      },
      {
        name: "containers",
        title: "Copying containers",
        async run() {
          if (conversion.containers.length === 0) return;
          await withRuntime(config(), (runtime) => addContainers(config(), runtime, conversion, conversion.containers));
        },
      },
      {
        name: "networks",
        title: "Replacing Docker's networks",
        // Without systemd, Docker may have started at boot.
        repeats: () => !conversion.committed,
        async run() {
          await removeDockerRemains(journal.dockerRunDir, conversion.networks);
          await addNetworks(config(), conversion.networks);
        },
      },
      {
        name: "swarm",
        title: "Importing the swarm's state",
        isNeeded: conversion.inSwarm,
        async run() {
          const dirs = { dockerDir: keptSwarmDir(docker, conversion), skeinDir: swarmDir(skein) };
          conversion.summary = summaryOf(
            await swarmTakeover.importSwarm({ ...dirs, unlockKey, nodeAddr: info.Swarm.NodeAddr }),
          );
        },
      },
      ...bringUp(ctx, skein, { idOf: ({ before }) => before.Id }),
      compareSwarm(ctx, skein),
      compareObjects(ctx, skein),
      startUnits(ctx, skein),
      {
        name: "finish",
        title: `This host now runs Skein. Docker's files stay in ${docker.root} until skein takeover finish.`,
        run() {
          journal.skeinSettings = readFileIfAny(configFile);
          conversion.finished = true;
        },
      },
    ],
    undo: () => [
      {
        name: "undo: state",
        title: "Returning everything to Docker",
        isNeeded: conversion.done.includes(STOP_ENGINE),
        async run() {
          await skein.stop();
          await docker.stop();
          await stopSurvivors(skein.root);
          hideFromDockerPaths(dataRoot, docker.root);
          forgetDockerRoot(dataRoot);
          if (conversion.inSwarm) await swarmTakeover.discardImport(swarmDir(skein));
          const ids = conversion.containers.map(({ before }) => before.Id);
          await withRuntime(config(), (runtime) => removeContainers(dataRoot, runtime, ids));
          await stopResolvers(join(config().runDir, "dns"));
          await tearDownHost(join(config().runDir, "netns"), config().meshRouting);
          removeNetworks(dataRoot, conversion.networks);
          for (const volume of conversion.volumes) {
            removeEmptyVolume(volumes.undo(volume));
            volumes.restore(volume.Name);
          }
          for (const name of conversion.strays) volumes.undoStray(name);
          plugins.undo(conversion.plugins);
          forgetPluginVolumes(skein, conversion.pluginVolumes);
          flush(dataRoot);
          move(keptSwarmDir(docker, conversion), swarmDir(docker));
        },
      },
      ...bringUp(ctx, docker, {
        idOf: dockerIdOf,
        beforeContainers() {
          const { containers: all, networks } = conversion;
          const deleted = inStartOrder(all).filter(({ vanished }) => vanished);
          return syncLate(
            { docker, info, all, networks, imageIdOf: (id) => id, pathOf: (path) => path, save: ctx.save },
            deleted,
            out,
          );
        },
      }),
      startUnits(ctx, docker),
    ],
    undone() {
      volumes.removeIncoming();
      revertSettings(configFile, journal.settings);
      revertDropIn(journal.dropIn);
      allowSkein(dataRoot);
      move(...archivedJournal(dataRoot, stamp));
    },
  };
}

/** Removes a volume's directory after an undo. It fails if `_data` is not empty, rather than delete a user's file. */
function removeEmptyVolume(dir: string | undefined): void {
  if (dir === undefined || !isThere(dir)) return;
  if (isThere(join(dir, "_data"))) rmdirSync(join(dir, "_data"));
  removeTree(dir);
}
