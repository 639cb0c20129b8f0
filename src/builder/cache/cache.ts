/** The build cache as `docker system df`, `docker builder prune` and `docker buildx du` see it. */

import { statfsSync } from "node:fs";
import { layerSize } from "../../runtime/layer-size.ts";
import type { BuildHost } from "../run/host.ts";
import type { BuildCache, CacheRecord } from "../types.ts";
import type { CacheMounts, StoredCacheMount } from "./cache-mounts.ts";
import type { ContextCache } from "./context-cache.ts";
import { selectForEviction } from "./eviction.ts";
import type { StepRecords } from "./records.ts";

export function buildCache(
  host: BuildHost,
  records: StepRecords,
  directories: CacheMounts,
  mirrors: ContextCache,
): BuildCache {
  const list = async (): Promise<CacheRecord[]> => {
    const images = await host.engine.runtime.images.list();
    const inImages = new Set(images.flatMap(({ layers }) => layers));
    const steps = records.list();
    const byChain = new Map(steps.map((record) => [record.chain, record.id]));
    return [
      ...steps.map((record): CacheRecord => {
        const { id, parent, layer } = record;
        const below = byChain.get(parent);
        return {
          id,
          parents: below === undefined || below === id ? [] : [below],
          kind: "regular",
          description: record.description,
          size: record.size,
          createdAt: record.createdAt,
          lastUsedAt: record.lastUsedAt,
          usageCount: record.usageCount,
          inUse: records.inUse(record),
          shared: layer !== undefined && inImages.has(layer.diffId),
        };
      }),
      ...(await Promise.all([
        ...directories.list().map(({ name, ...stored }) => recordOf(stored, "exec.cachemount", `cached mount ${name}`)),
        ...mirrors.list().map((stored) => recordOf(stored, "source.local", "local source for context")),
      ])),
    ];
  };
  return {
    list,
    async prune(options) {
      const { bavail, bsize } = statfsSync(host.paths.root);
      const chosen = selectForEviction(await list(), options, { now: host.now(), free: bavail * bsize });
      const removed: CacheRecord[] = [];
      for (const record of chosen) {
        const { id, kind } = record;
        const others = kind === "source.local" ? mirrors : directories;
        if (await (kind === "regular" ? records.prune(id) : others.remove(id))) removed.push(record);
      }
      if (removed.length > 0) await host.engine.runtime.layers.collect();
      return removed;
    },
  };
}

async function recordOf(
  { path, ...stored }: StoredCacheMount,
  kind: CacheRecord["kind"],
  description: string,
): Promise<CacheRecord> {
  return { ...stored, kind, description, size: await layerSize(path), parents: [], usageCount: 1, shared: false };
}
