/** The steps that both directions share: stopping the source engine, and bringing up an engine with its workloads. */
import { join } from "node:path";
import { list, str, struct } from "../base/go-json.ts";
import { conflict, messageOf } from "../base/errors.ts";
import { fingerprintsOf, hostSnapshot, snapshotDifferences } from "./comparison.ts";
import { waitUntil } from "./engines/client.ts";
import { type EngineControl, stopSurvivors } from "./engines/control.ts";
import { startDependents, stopDependents } from "./engines/dependent-control.ts";
import { planDependents, readDependents } from "./engines/dependents.ts";
import { isEmpty, isThere, keptDir, move } from "./host/files.ts";
import { namesIn } from "../base/storage/file.ts";
import type { LayerLocator } from "./host/layers.ts";
import { movablePlugins } from "./host/plugins.ts";
import { stopStoredWorkloads } from "./host/stored-objects.ts";
import { isLeftByMove, sealedVolumes } from "./host/moved-volumes.ts";
import { extrasIn, isVolume, straysOf, type VolumeMove, volumeHasFiles, volumesOf } from "./host/volumes.ts";
import { releaseVolumes, startWorkloads, stopWorkloads } from "./host/workloads.ts";
import { engineInfo, inspectedVolume, takeInventory } from "./inventory.ts";
import type { Conversion, MovedContainer } from "./journal.ts";
import type { TakeoverContext, TakeoverStep } from "./steps.ts";
import type { SwarmSummary } from "./swarm/types.ts";

/** Docker's nodes retry every 8 s at most, and a manager declares a node down after 15 s or more. */
const SWARM_TIMEOUT_MS = 90_000;
export const STOP_ENGINE = "stop engine";
const STOP_CONTAINERS = "stop containers";

export const swarmDir = (engine: EngineControl): string => join(engine.root, "swarm");
export const keptSwarmDir = (engine: EngineControl, { stamp }: Conversion): string =>
  join(keptDir(engine, stamp), "swarm");

/**
 * Returns the steps that stop the source engine and its workloads. `lastCall` runs after the containers have stopped,
 * while the engine still responds.
 */
export function stopSource(
  ctx: TakeoverContext,
  source: EngineControl,
  parts: { volumes: VolumeMove; layers: LayerLocator; lastCall?: () => Promise<unknown> },
): TakeoverStep[] {
  const { conversion } = ctx;
  // If the engine still runs after an interrupted command, workloads may have started again and must be stopped again.
  const isStillUp = async () =>
    !conversion.done.includes(STOP_ENGINE) && source.isRunning() && (await source.client.ping()) !== undefined;
  return [
    {
      name: "precopy volumes",
      title: "Copying volumes while the containers run",
      isNeeded: parts.volumes.isCopy && !conversion.done.includes(STOP_CONTAINERS),
      repeats: () => true,
      run() {
        for (const { Name } of conversion.volumes.filter(volumeHasFiles)) {
          ctx.out.say(`  ${Name}`);
          if (isThere(join(volumesOf(source), Name, "_data"))) parts.volumes.precopy(Name);
        }
        for (const name of straysOf(source)) parts.volumes.precopyStray(name);
      },
    },
    {
      // This step precedes the recording of the containers, because a unit may remove its containers when it stops.
      name: "stop units",
      title: `Stopping the units that depend on ${source.name}`,
      isNeeded: ctx.installation.isUnit && !conversion.done.includes(STOP_ENGINE),
      repeats: isStillUp,
      run() {
        conversion.units = planDependents(readDependents(source.name), conversion.units);
        ctx.save();
        stopDependents(conversion.units, ctx.out);
      },
    },
    {
      name: STOP_CONTAINERS,
      title: "Stopping containers",
      repeats: isStillUp,
      async run() {
        if (conversion.fromDisk) {
          await source.stop();
          return await stopStoredWorkloads(ctx.installation.config(), conversion, ctx.save);
        }
        await source.start();
        // With autolock, a manager that has restarted since an interruption is locked, so query its current state.
        const { ControlAvailable } = (await source.client.get("/info", engineInfo)).Swarm;
        conversion.fingerprints = await fingerprintsOf(source.client, ControlAvailable).catch(
          () => conversion.fingerprints,
        );
        await stopWorkloads(source, parts.layers, conversion, ctx.save);
        await parts.lastCall?.();
      },
    },
    {
      name: STOP_ENGINE,
      title: `Stopping ${source.name}`,
      repeats: () => !conversion.committed && source.isRunning(),
      async run() {
        await source.stop();
        if (conversion.done.includes(STOP_ENGINE)) return;
        await stopSurvivors(source.root);
        // A move of a volume between nodes may have begun or ended since the preflight check.
        const [sealed] = sealedVolumes(source);
        if (sealed !== undefined) throw conflict(`the move or restore of volume ${sealed} has not ended`);
        conversion.volumes = conversion.volumes.filter(({ Name }) => !isLeftByMove(source, Name));
        // A task may have created a volume after the last listing.
        const known = new Set(conversion.volumes.map(({ Name }) => Name));
        for (const Name of namesIn(volumesOf(source)).filter((name) => !known.has(name) && isVolume(source, name))) {
          const dir = join(volumesOf(source), Name);
          if (isEmpty(join(dir, "_data")) && extrasIn(dir).length === 0) continue;
          conversion.volumes.push(inspectedVolume({ Name, Driver: "local" }, ""));
          conversion.held.push(Name);
        }
        conversion.strays = straysOf(source);
        conversion.plugins = movablePlugins(source);
      },
    },
    {
      name: "retire swarm",
      title: `Setting ${source.name}'s swarm state aside`,
      isNeeded: conversion.inSwarm,
      run() {
        if (!isThere(keptSwarmDir(source, conversion))) move(swarmDir(source), keptSwarmDir(source, conversion));
      },
    },
  ];
}

/** Starts an engine, as the target of a conversion or as its source after an undo. */
export function bringUp(
  ctx: TakeoverContext,
  engine: EngineControl,
  parts: { idOf: (container: MovedContainer) => string; beforeContainers?: () => Promise<void> },
): TakeoverStep[] {
  const { conversion, out } = ctx;
  const { undoing } = conversion;
  const prefix = undoing ? "undo: " : "";
  const state = async () => (await engine.client.get("/info", engineInfo)).Swarm.LocalNodeState;
  return [
    {
      name: `${prefix}start engine`,
      title: `Starting ${engine.name}`,
      commits: !undoing,
      repeats: () => true,
      async run() {
        await engine.start();
        engine.enable();
      },
    },
    {
      name: `${prefix}join`,
      title: "Waiting for the swarm",
      isNeeded: conversion.inSwarm,
      repeats: () => true,
      async run() {
        const isActive = await waitUntil(SWARM_TIMEOUT_MS, async () => {
          if ((await state()) === "locked")
            await engine.client.call("POST", "/swarm/unlock", { UnlockKey: ctx.unlockKey });
          return (await state()) === "active";
        });
        if (!isActive)
          out.problem(`this node has not rejoined its swarm; its state is ${await state()} (see docker info)`);
      },
    },
    {
      name: `${prefix}start containers`,
      title: "Starting containers",
      async run() {
        if (undoing) await releaseVolumes(engine.client, conversion);
        await parts.beforeContainers?.();
        await startWorkloads(engine.client, conversion, parts.idOf, out);
      },
    },
  ];
}

/** Restarts the dependent units. This must follow the comparison, because a unit may create or replace containers. */
export const startUnits = (
  { conversion, installation, out }: TakeoverContext,
  engine: EngineControl,
): TakeoverStep => ({
  name: `${conversion.undoing ? "undo: " : ""}start units`,
  title: `Starting the units that depend on ${engine.name}`,
  isNeeded: installation.isUnit,
  run: () => startDependents(conversion.units, engine.name, out),
});

/** Reports every difference between the objects before the conversion and now. */
export function compareObjects(
  { conversion, docker, skein, out }: TakeoverContext,
  engine: EngineControl,
): TakeoverStep {
  return {
    name: "compare objects",
    title: "Comparing the objects with those before",
    async run() {
      const { containers, networks, fingerprints } = conversion;
      const volumes = [...conversion.volumes, ...conversion.pluginVolumes];
      const roots = [skein.root, docker.root];
      const before = {
        ...fingerprints,
        ...hostSnapshot({ containers: containers.map((container) => container.before), networks, volumes }, roots),
      };
      try {
        const now = await takeInventory(engine.client);
        const after = {
          ...(await fingerprintsOf(engine.client, now.info.Swarm.ControlAvailable)),
          ...hostSnapshot(now, roots),
        };
        const found = snapshotDifferences(before, after);
        for (const line of found) out.problem(line);
        if (found.length === 0)
          out.say(`  no difference in ${Object.keys(before).length} objects, as far as Skein knows their fields`);
      } catch (error) {
        out.problem(`failed to compare the objects: ${messageOf(error)}`);
      }
    },
  };
}

const listedNode = struct({ ID: str, Status: struct({ State: str }) });
const listedTask = struct({ ID: str, DesiredState: str, Status: struct({ State: str }) });

/** On a manager: waits for the other nodes, and reports every one of their tasks that no longer runs. */
export function compareSwarm({ conversion, out }: TakeoverContext, engine: EngineControl): TakeoverStep {
  return {
    name: "compare",
    title: "Comparing nodes and tasks",
    isNeeded: conversion.info.Swarm.ControlAvailable,
    async run() {
      const { readyNodes, tasks } = conversion.summary;
      let missing = readyNodes;
      try {
        await waitUntil(SWARM_TIMEOUT_MS, async () => {
          const nodes = await engine.client.get("/nodes", list(listedNode)).catch(() => []);
          const ready = new Set(nodes.filter(({ Status }) => Status.State === "ready").map(({ ID }) => ID));
          missing = readyNodes.filter(({ id }) => !ready.has(id));
          return missing.length === 0;
        });
        for (const { hostname } of missing) out.problem(`the node ${hostname} has not reconnected`);
        const now = new Map((await engine.client.get("/tasks", list(listedTask))).map((task) => [task.ID, task]));
        const changed = tasks.filter(
          ({ id }) => now.get(id)?.Status.State !== "running" || now.get(id)?.DesiredState !== "running",
        );
        for (const { id, name } of changed) {
          const task = now.get(id);
          out.say(
            `  the task ${name} (${id}) is ${task ? `${task.Status.State}, desired ${task.DesiredState}` : "gone"}`,
          );
        }
        const kept = `${tasks.length - changed.length} of ${tasks.length} tasks on other nodes kept running`;
        out.say(`  ${readyNodes.length - missing.length} of ${readyNodes.length} nodes are ready; ${kept}`);
      } catch (error) {
        out.problem(`failed to compare the swarm: ${messageOf(error)}`);
      }
    },
  };
}

export const summaryOf = ({ readyNodes, tasks }: SwarmSummary): Conversion["summary"] => ({
  readyNodes: [...readyNodes],
  tasks: [...tasks],
});
