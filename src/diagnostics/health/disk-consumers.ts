/** Finds what takes the space on a nearly full disk, and says how to free it. */
import { stat } from "node:fs/promises";
import { join } from "node:path";
import { inParallel } from "../../base/async.ts";
import { shellWord } from "../../base/quoting.ts";
import { formatSize } from "../../base/size.ts";
import type { EngineContext } from "../../engine/context.ts";
import type { DataDisk } from "../../engine/disk-pressure.ts";
import { sharedSizes } from "../../engine/images/history.ts";
import { layerSize } from "../../runtime/layer-size.ts";

/** Measuring reads every directory of the volumes, so a result is used for this long. */
const FRESH_MS = 600_000;
const CONCURRENCY = 4;

/** What a finding says while the space has not been measured, and on other nodes. */
export const UNMEASURED = "`skein doctor` names what takes the space.";

/** The early warning that precedes disk pressure. */
export const isNearlyFull = ({ free, total }: DataDisk): boolean => free < 2 * 2 ** 30 && free < total * 0.1;

export interface DiskConsumer {
  readonly what: string;
  readonly bytes: number;
  readonly remedy: string;
}

/** Names the largest consumer, and the second if it matters. What no consumer explains counts as one. Pure. */
export function consumersText(consumers: readonly DiskConsumer[], { path, free, total }: DataDisk): string {
  const other = {
    what: "the build cache and files outside of Skein",
    bytes: total - free - consumers.reduce((sum, { bytes }) => sum + bytes, 0),
    remedy: `\`docker builder prune\` deletes the cache, and \`du -xhd2 $(stat -c %m ${shellWord(path)}) | sort -h\` finds the files`,
  };
  const sorted = [...consumers, other].sort((first, second) => second.bytes - first.bytes);
  return sorted
    .slice(0, 2)
    .filter(({ bytes }) => bytes >= (sorted[0]?.bytes ?? 0) / 4)
    .map(({ what, bytes, remedy }) => `${formatSize(bytes)} are in ${what}: ${remedy}.`)
    .join(" ");
}

async function consumersOn(ctx: EngineContext, disk: DataDisk): Promise<DiskConsumer[]> {
  const { dev } = await stat(disk.path);
  const onDisk = (path: string) =>
    stat(path).then(
      (found) => (found.dev === dev ? found : undefined),
      () => undefined,
    );
  const found: DiskConsumer[] = [];
  const hasLayers = await onDisk(join(ctx.paths.root, "containerd"));
  const logs: { name: string; path: string; bytes: number }[] = [];
  await inParallel(ctx.registry.all(), CONCURRENCY, async ({ id, name, log }) => {
    logs.push({ name, path: log.path, bytes: (await onDisk(log.path))?.size ?? 0 });
    const bytes = hasLayers ? await ctx.runtime.writableSize(id).catch(() => 0) : 0;
    const remedy = `\`docker diff ${shellWord(name)}\` lists them, and removing the container deletes them`;
    found.push({ what: `files that container ${name} has written`, bytes, remedy });
  });
  const [largest] = logs.sort((first, second) => second.bytes - first.bytes);
  if (largest) {
    const bytes = logs.reduce((sum, log) => sum + log.bytes, 0);
    const isAlone = largest.bytes > bytes * 0.8;
    const files = isAlone ? shellWord(largest.path) : `${shellWord(join(largest.path, "../.."))}/*/*-json.log`;
    found.push({
      what: isAlone ? `the log of container ${largest.name}` : `containers' logs, most in that of ${largest.name}`,
      bytes,
      remedy: `as root, \`truncate -s 0 ${files}\` discards the lines, and the log option \`max-size\` sets a limit`,
    });
  }
  if (await onDisk(ctx.paths.root)) {
    const remedy = "they are deleted as soon as the space is needed";
    found.push({ what: "the logs of removed tasks", bytes: ctx.retainedLogs.bytes, remedy });
  }
  // A volume with mount options is on another file system, which may not respond.
  const volumes = ctx.volumes.all().filter(({ plugin, options }) => !plugin && !options.type);
  await inParallel((await onDisk(ctx.paths.volumes)) ? volumes : [], CONCURRENCY, async ({ name, path }) => {
    const remedy = "delete the data that its application no longer needs, or move it to a larger node";
    found.push({ what: `volume ${name}`, bytes: await layerSize(path), remedy });
  });
  const images = hasLayers ? await ctx.runtime.images.list() : [];
  const usedIds = new Set(ctx.registry.all().map(({ record }) => record.imageId));
  const used = sharedSizes(images.filter(({ id }) => usedIds.has(id))).total;
  return [
    ...found,
    { what: "images in use", bytes: used, remedy: "`docker container prune` releases those of stopped containers" },
    {
      what: "unused images",
      bytes: sharedSizes(images).total - used,
      remedy: "`docker image prune --all` deletes them, including those that no registry has",
    },
  ];
}

interface Survey {
  readonly path: string;
  readonly startedAt: number;
  done: Promise<void>;
  isRunning: boolean;
  text: string;
}
const surveys = new WeakMap<EngineContext, Survey>();

/**
 * Returns the latest result for the fullest disk without waiting, and measures again if it is older than `maxAgeMs`.
 * `done` resolves when `text` is current.
 */
export function diskSurvey(ctx: EngineContext, maxAgeMs = FRESH_MS): Pick<Survey, "done" | "text"> {
  const disk = ctx.diskPressure.fullest;
  const last = surveys.get(ctx);
  // Sizes say nothing about a shortage of inodes.
  if (!disk || !isNearlyFull(disk)) return { done: Promise.resolve(), text: last?.text ?? UNMEASURED };
  const startedAt = ctx.clock.steady();
  if (last && (last.isRunning || (last.path === disk.path && startedAt - last.startedAt < maxAgeMs))) return last;
  const survey: Survey = { path: disk.path, startedAt, isRunning: true, text: UNMEASURED, done: Promise.resolve() };
  survey.done = consumersOn(ctx, disk)
    .then((consumers) => consumersText(consumers, disk))
    .catch((error) => {
      ctx.log.warn("failed to measure the disk's contents; the finding does not name them", { error });
      return UNMEASURED;
    })
    .then((text) => void Object.assign(survey, { text, isRunning: false }));
  surveys.set(ctx, survey);
  return survey;
}
