/** `docker update` and `docker rename`. */
import { isDeepStrictEqual } from "node:util";
import { conflict, invalid, notImplemented, SkeinError } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import type { HostConfig } from "../../request-schemas.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../container.ts";
import { updateEtc } from "../network/etc-files.ts";
import { discardUnsupported } from "../config/limits.ts";
import { pinnedLinks } from "../network/links.ts";
import { reach, withProcess } from "./exit-race.ts";
import { checkName } from "../config/names.ts";
import { checkRestartPolicy } from "./restart-policy.ts";
import { joined, resourcesOf } from "../config/spec.ts";
import { validateConfig } from "../config/validate.ts";

const limits = [
  "BlkioWeight",
  "CpuShares",
  "NanoCpus",
  "CpuPeriod",
  "CpuQuota",
  "Memory",
  "MemorySwap",
  "MemoryReservation",
] as const;

const deviceRules = [
  "BlkioWeightDevice",
  "BlkioDeviceReadBps",
  "BlkioDeviceWriteBps",
  "BlkioDeviceReadIOps",
  "BlkioDeviceWriteIOps",
] as const;

const changed: ReadonlySet<string> = new Set([
  ...[...limits, ...deviceRules],
  ...["CpusetCpus", "CpusetMems", "PidsLimit", "RestartPolicy"],
]);

/** Warnings for what an update does not reach, which Docker ignores silently. Clients send whole documents back. */
function ignoredFields(now: HostConfig, change: Partial<HostConfig>): string[] {
  return Object.entries(change).flatMap(([name, value]) => {
    const isSet = Array.isArray(value) ? value.length > 0 : Boolean(value);
    if (!isSet || changed.has(name) || isDeepStrictEqual(value, now[name as keyof HostConfig])) return [];
    if (name.startsWith("CpuRealtime")) throw notImplemented(`changing ${name} of a container`);
    return `${name} of an existing container cannot be changed. ${name} discarded.`;
  });
}

/** Zero and "" mean "as it was", as the CLI sends them; but for the number of processes. */
export async function update(
  ctx: EngineContext,
  container: Container,
  change: Partial<HostConfig>,
): Promise<{ Warnings: string[] }> {
  return withProcess(ctx, container, async () => {
    const { record } = container;
    if (container.removal || record.state.status === "removing" || record.state.status === "dead") {
      throw conflict(`Cannot update container ${record.id}: container is marked for removal and cannot be "update"`);
    }
    const ignored = ignoredFields(record.hostConfig, change);
    const wanted: HostConfig = { ...record.hostConfig };
    if (wanted.MemorySwap > 0 && (change.Memory ?? 0) > wanted.MemorySwap && !change.MemorySwap) {
      throw conflict(
        "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time",
      );
    }
    for (const name of limits) if (change[name]) wanted[name] = change[name];
    for (const name of deviceRules) if (change[name]) Object.assign(wanted, { [name]: change[name] });
    if (change.CpusetCpus) wanted.CpusetCpus = change.CpusetCpus;
    if (change.CpusetMems) wanted.CpusetMems = change.CpusetMems;
    // 0 is a number of its own here: no limit.
    if (change.PidsLimit !== undefined) wanted.PidsLimit = Math.max(0, change.PidsLimit);
    if (change.RestartPolicy?.Name) {
      checkRestartPolicy(change.RestartPolicy);
      if (wanted.AutoRemove && change.RestartPolicy.Name !== "no") {
        throw invalid("Restart policy cannot be updated because AutoRemove is enabled for the container");
      }
      wanted.RestartPolicy = change.RestartPolicy;
    }
    validateConfig(record.config, wanted);
    const { host, warnings } = discardUnsupported(wanted);
    if (container.up) {
      const resources = { ...resourcesOf(host), pidsLimit: host.PidsLimit || -1 };
      await reach(ctx.runtime.update(record.id, resources, resourcesOf(record.hostConfig)));
    }
    record.hostConfig = host;
    await ctx.registry.save(container);
    emitContainer(ctx, container, "update");
    return { Warnings: [...ignored, ...warnings] };
  });
}

const sharable = ["NetworkMode", "PidMode", "IpcMode"] as const;

/** The settings by which a container names `target`, with its id in the place of its name. */
function pinned(container: Container, target: Container): Partial<HostConfig> {
  const { hostConfig } = container.record;
  const modes = sharable.filter((mode) => joined(hostConfig[mode])?.replace(/^\//, "") === target.name);
  const Links = pinnedLinks(container, target);
  return { ...Object.fromEntries(modes.map((mode) => [mode, `container:${target.id}`])), ...(Links && { Links }) };
}

/** Those who share a namespace of a container, or link to it, stay with it whatever it is called. */
async function pinDependents(ctx: EngineContext, target: Container): Promise<void> {
  for (const other of ctx.registry.all().filter((one) => Object.keys(pinned(one, target)).length > 0)) {
    await ctx.locks.run(other.id, async () => {
      if (ctx.registry.byId(other.id) !== other) return;
      other.record.hostConfig = { ...other.record.hostConfig, ...pinned(other, target) };
      await ctx.registry.save(other);
    });
  }
}

export async function rename(ctx: EngineContext, container: Container, wanted: string): Promise<void> {
  if (wanted === "") throw invalid("Neither old nor new names may be empty");
  const name = checkName(wanted);
  if (!ctx.registry.nameTaken(name)) await pinDependents(ctx, container);
  await ctx.locks.run(container.id, async () => {
    const { record } = container;
    const old = record.name;
    if (old === name) throw invalid("Renaming a container with the same name as its current name");
    try {
      ctx.registry.reserve(name, record.id);
    } catch (error) {
      throw error instanceof SkeinError ? conflict(`Error when allocating new name: ${error.message}`) : error;
    }
    record.name = name;
    try {
      if (container.up && ctx.network.sandbox(record.id)) {
        await ctx.network.renameEndpoints(record.id, name);
        updateEtc(ctx, container);
      }
      await ctx.registry.save(container);
    } catch (error) {
      record.name = old;
      ctx.registry.release(name, record.id);
      throw error;
    }
    ctx.registry.release(old, record.id);
    ctx.registry.describe(record);
    emitContainer(ctx, container, "rename", { oldName: `/${old}` });
  });
}
