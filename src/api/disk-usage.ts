/** `GET /system/df`: lists of objects before API 1.52, totals per type from then on. */

import { bool, int, str, struct } from "../base/go-json.ts";
import { createYielder } from "../base/yield.ts";
import type { Builder } from "../builder/types.ts";
import type { Engine, Json } from "../engine/types.ts";
import { cacheDocument } from "./build.ts";
import type { ApiRequest } from "./http/request.ts";
import { sizesAsOf } from "./images.ts";

interface Share {
  readonly active: boolean;
  readonly size: number;
  /** Bytes that a prune would free, unless the object is active. */
  readonly own: number;
}

const imageShape = struct({ Containers: int, Size: int, SharedSize: int });
const containerShape = struct({ State: str, SizeRw: int });
const volumeShape = struct({ UsageData: struct({ Size: int, RefCount: int }) });
const cacheShape = struct({ InUse: bool, Shared: bool, Size: int });

/** For each object type: the field of its list (old format), the field of its totals (new), and one item's share. */
const kinds: readonly (readonly [type: string, list: string, totals: string, share: (item: unknown) => Share])[] = [
  [
    "image",
    "Images",
    "ImageUsage",
    (item) => {
      const { Containers, Size, SharedSize } = imageShape(item, "");
      return { active: Containers > 0, size: Size, own: Size - SharedSize };
    },
  ],
  [
    "container",
    "Containers",
    "ContainerUsage",
    (item) => {
      const { State, SizeRw } = containerShape(item, "");
      return { active: ["running", "paused", "restarting"].includes(State), size: SizeRw, own: SizeRw };
    },
  ],
  [
    "volume",
    "Volumes",
    "VolumeUsage",
    (item) => {
      const { Size, RefCount } = volumeShape(item, "").UsageData;
      return { active: RefCount > 0, size: Size, own: Size };
    },
  ],
  [
    "build-cache",
    "BuildCache",
    "BuildCacheUsage",
    (item) => {
      const { InUse, Shared, Size } = cacheShape(item, "");
      return { active: InUse, size: Size, own: Shared ? 0 : Size };
    },
  ],
];

function totalsOf(shares: readonly Share[]): Json {
  const idle = shares.filter(({ active }) => !active);
  return {
    ActiveCount: shares.length - idle.length,
    TotalCount: shares.length,
    Reclaimable: idle.reduce((sum, { own }) => sum + own, 0),
    TotalSize: shares.reduce((sum, { size }) => sum + size, 0),
  };
}

export async function diskUsage(engine: Engine, builder: Builder, request: ApiRequest): Promise<Json> {
  const types = request.query.all("type");
  const wants = (type: string) => types.length === 0 || types.includes(type);
  const usage = await engine.system.diskUsage(types);
  const cache = wants("build-cache") ? await builder.cache.list() : undefined;
  const lists: Json = {
    ...usage,
    Images: Array.isArray(usage.Images) ? usage.Images.map((image: Json) => sizesAsOf(request.version, image)) : null,
    BuildCache: cache?.map(cacheDocument) ?? null,
    ...(!request.atLeast("1.42") && { BuilderSize: 0 }),
  };
  if (!request.atLeast("1.52")) return lists;
  const verbose = request.query.bool("verbose");
  // Docker 29 sends the lists at every version unless `verbose` is set, although its changelog says otherwise.
  const document: Json = verbose ? {} : { ...lists };
  const maybeYield = createYielder(request.signal);
  for (const [type, list, totals, share] of kinds) {
    const items = lists[list];
    if (!wants(type) || !Array.isArray(items)) continue;
    const shares: Share[] = [];
    for (const item of items) {
      await maybeYield();
      // Containers are listed as documents that are built on demand.
      shares.push(share(item.toJSON?.() ?? item));
    }
    document[totals] = {
      ...totalsOf(shares),
      // Layers that images share count once.
      ...(type === "image" && { TotalSize: usage.LayersSize }),
      ...(verbose && { Items: items }),
    };
  }
  return document;
}
