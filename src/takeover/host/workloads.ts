/**
 * Stops the standalone containers on one engine and starts them on another. In between, they have no restart policy on
 * either, so that an engine that starts, such as after a power cut, does not run them on incomplete files.
 */
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { type EngineClient, ignoreMissing, waitUntil } from "../engines/client.ts";
import type { EngineControl } from "../engines/control.ts";
import {
  type InspectedContainer,
  type InspectedNetwork,
  type Inventory,
  inspect,
  inspectedName,
  TEMPORARY_PREFIX,
  takeInventory,
} from "../inventory.ts";
import type { Conversion, MovedContainer } from "../journal.ts";
import type { TakeoverOutput } from "../output.ts";
import { canLink, ensureDirectory, keptDir } from "./files.ts";
import { withFixedAddresses } from "./fixed-addresses.ts";
import { copyLogs, type LayerLocator } from "./layers.ts";
import { type EngineRoot, isVolume } from "./volumes.ts";
import { linkTree } from "./link-tree.ts";
import { sandboxedCopy } from "../../kernel/process/sandboxed-command.ts";
import { executeProgram } from "../engines/processes.ts";

export const noRestart = { Name: "no", MaximumRetryCount: 0 };
/** An engine removes a container with --rm shortly after its exit. */
const REMOVAL_TIMEOUT_MS = 60_000;
const hasPolicy = ({ HostConfig }: InspectedContainer): boolean => !["", "no"].includes(HostConfig.RestartPolicy.Name);

/** Records the engine's objects in `conversion` and stops its containers. `save` makes the record durable. */
export async function stopWorkloads(
  engine: EngineControl,
  layers: LayerLocator,
  conversion: Conversion,
  save: () => void,
): Promise<void> {
  const { client } = engine;
  const earlier = new Map(conversion.containers.map((moved) => [moved.before.Id, moved]));
  const current: MovedContainer[] = [];
  for (const container of (await takeInventory(client)).containers) {
    const logs = join(engine.root, "containers", container.Id);
    const fresh = { stopped: container, before: container, logs, vanished: false, newId: "" };
    // An earlier attempt may have stopped the container and removed its policy.
    const known = earlier.get(container.Id);
    current.push({ ...fresh, before: known?.before ?? container, layer: await layers(container) });
    earlier.delete(container.Id);
  }
  conversion.containers = [...current, ...[...earlier.values()].filter(({ vanished }) => vanished)];
  for (const moved of current) {
    const { HostConfig, State } = moved.stopped;
    if (HostConfig.AutoRemove && State.Running) await preserve(client, moved, keptDir(engine, conversion.stamp));
  }
  save();
  const results = await Promise.allSettled(current.map((moved) => stop(engine, moved)));
  for (const result of results) if (result.status === "rejected") throw result.reason;
  await releaseVolumes(client, conversion);
  // Tasks may have created volumes meanwhile.
  recordObjects(engine, await takeInventory(client), conversion);
}

export function recordObjects(
  engine: EngineRoot,
  { networks, others, volumes }: Inventory,
  conversion: Conversion,
): void {
  conversion.networks = [...networks];
  conversion.volumes = volumes.filter(({ Driver, Name }) => Driver === "local" && isVolume(engine, Name));
  conversion.pluginVolumes = volumes.filter(({ Driver }) => Driver !== "local");
  conversion.held = [...new Set(others.flatMap((container) => container.volumes))];
}

/**
 * Saves the data of a container with --rm, which the engine deletes when it stops. Hard links keep its files, including
 * what it still writes to them, and another container keeps its anonymous volumes.
 */
async function preserve(client: EngineClient, moved: MovedContainer, kept: string): Promise<void> {
  const { Id, Image } = moved.stopped;
  if (!(await inspect(client, TEMPORARY_PREFIX + Id))) {
    const holder = { Image, Cmd: ["true"], HostConfig: { VolumesFrom: [Id], NetworkMode: "none" } };
    await client.call("POST", `/containers/create?name=${TEMPORARY_PREFIX}${Id}`, holder);
  }
  const dir = join(kept, "containers", Id);
  removeTree(dir);
  copyLogs(moved.logs, Id, dir, Id, ...(canLink(moved.logs, dir) ? ["--link"] : []));
  if (moved.layer) {
    const copy = join(dir, "layer");
    ensureDirectory(copy);
    if (canLink(moved.layer, copy)) await linkTree(moved.layer, copy);
    else executeProgram(sandboxedCopy(moved.layer, copy));
  }
  Object.assign(moved, { vanished: true, logs: dir, layer: moved.layer && join(dir, "layer") });
}

/** Removes the containers that `preserve` created, without their volumes. */
export async function releaseVolumes(client: EngineClient, { containers }: Conversion): Promise<void> {
  for (const { vanished, before } of containers) {
    if (vanished) await client.call("DELETE", `/containers/${TEMPORARY_PREFIX}${before.Id}`).catch(ignoreMissing);
  }
}

async function stop({ client, root }: EngineControl, moved: MovedContainer): Promise<void> {
  const { Id, State } = moved.stopped;
  if (hasPolicy(moved.stopped)) await client.call("POST", `/containers/${Id}/update`, { RestartPolicy: noRestart });
  if (State.Paused) await client.call("POST", `/containers/${Id}/unpause`);
  await client.call("POST", `/containers/${Id}/stop`).catch(ignoreMissing);
  if (moved.vanished) await waitUntil(REMOVAL_TIMEOUT_MS, async () => !(await inspect(client, Id)));
  else moved.stopped = withFixedAddresses((await inspect(client, Id)) ?? moved.stopped, root);
}

/** The containers that must be running before this one, by name or id. */
export function containerDependencies({ HostConfig }: InspectedContainer): string[] {
  const modes = [HostConfig.NetworkMode, HostConfig.PidMode, HostConfig.IpcMode];
  const links = HostConfig.Links.map((link) => link.replace(/^\/|:.*$/g, ""));
  return [...modes.flatMap((mode) => /^container:(.*)/.exec(mode)?.[1] ?? []), ...links];
}

/**
 * Orders containers after their dependencies. Fixed addresses come first and dynamic ones in ascending order, which
 * gives most containers their previous address.
 */
export function inStartOrder(containers: readonly MovedContainer[]): MovedContainer[] {
  const rank = ({ before }: MovedContainer) => {
    const endpoints = Object.values(before.NetworkSettings.Networks);
    // Containers without an address come last, so that they do not pull their dependencies forward.
    return endpoints.some(({ IPAMConfig }) => IPAMConfig?.IPv4Address) ? "" : endpoints[0]?.IPAddress || "none";
  };
  const ordered = new Set<MovedContainer>();
  const seen = new Set<MovedContainer>();
  const visit = (moved: MovedContainer | undefined) => {
    if (!moved || seen.has(moved)) return;
    seen.add(moved);
    for (const ref of containerDependencies(moved.before)) visit(referredTo(containers, ref));
    ordered.add(moved);
  };
  for (const moved of containers.toSorted((a, b) => rank(a).localeCompare(rank(b), "en", { numeric: true })))
    visit(moved);
  return [...ordered];
}

export const referredTo = (containers: readonly MovedContainer[], ref: string): MovedContainer | undefined =>
  containers.find(({ before }) => inspectedName(before) === ref) ??
  containers.find(({ before }) => before.Id.startsWith(ref));

export const isOnSwarmNetwork = (
  { NetworkSettings }: InspectedContainer,
  local: readonly InspectedNetwork[],
): boolean =>
  Object.keys(NetworkSettings.Networks).some(
    (name) => !["host", "none", ...local.map(({ Name }) => Name)].includes(name),
  );

/** Restores the restart policies, and starts the containers that were running. A failure does not stop the others. */
export async function startWorkloads(
  client: EngineClient,
  { containers, networks }: Conversion,
  idOf: (moved: MovedContainer) => string,
  out: TakeoverOutput,
): Promise<void> {
  for (const moved of inStartOrder(containers)) {
    const { before } = moved;
    const path = `/containers/${idOf(moved)}`;
    try {
      const { RestartPolicy } = before.HostConfig;
      if (hasPolicy(before)) await client.call("POST", `${path}/update`, { RestartPolicy });
      if (!before.State.Running || (await inspect(client, idOf(moved)))?.State.Paused) continue;
      await client.call("POST", `${path}/start`);
      if (before.State.Paused) await client.call("POST", `${path}/pause`);
    } catch (error) {
      const isRetried = (await inspect(client, idOf(moved)).catch(() => undefined))?.State.Running;
      if (isRetried && isOnSwarmNetwork(before, networks))
        out.say(`  ${inspectedName(before)} starts once this node is active: ${messageOf(error)}`);
      else out.problem(`failed to start the container ${inspectedName(before)}: ${messageOf(error)}`);
    }
  }
}

/** A container's endpoints without what the engine assigned to them while it ran. */
export function movedEndpoints({ stopped, vanished }: MovedContainer) {
  const { NetworkSettings, Id } = stopped;
  return Object.entries(NetworkSettings.Networks).map(([name, { IPAddress: _, FixedMacAddress, ...settings }]) => {
    // Docker before release 25 lists the short id as an alias.
    const Aliases = settings.Aliases.filter((alias) => alias !== Id.slice(0, 12));
    return [
      name,
      { ...settings, Aliases, MacAddress: FixedMacAddress ?? (vanished ? "" : settings.MacAddress) },
    ] as const;
  });
}
