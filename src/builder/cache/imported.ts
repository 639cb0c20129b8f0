/** Imports cache records from a `--cache-from` source, and reports that as a separate build step. */
import { messageOf } from "../../base/errors.ts";
import { normalPlatform, type Platform, runsOn } from "../../base/platform.ts";
import { withDefaultTag } from "../../base/image-reference.ts";
import { registryOf } from "../base-image.ts";
import type { BuildJob } from "../run/host.ts";
import type { CacheSource } from "../types.ts";
import { type ImportedRecord, inlineCacheRecords } from "./inline.ts";
import { importCache } from "./remote.ts";

type ImportJob = Pick<BuildJob, "host" | "request" | "signal" | "emit" | "work">;

export async function importedSteps(
  job: ImportJob,
  source: CacheSource,
  platform: Platform,
): Promise<ReadonlyMap<string, ImportedRecord>> {
  const { host, emit } = job;
  const name = source.kind === "image" ? source.reference : source.name;
  const step = `importing cache manifest from ${name}`;
  emit({ kind: "steps", steps: [{ id: step, name: step, inputs: [] }] });
  emit({ kind: "started", step, at: host.now() });
  try {
    const imported = await find(job, source, platform);
    emit({ kind: "ended", step, at: host.now(), cached: false });
    return imported;
  } catch (error) {
    emit({ kind: "ended", step, at: host.now(), cached: false, error: messageOf(error) });
    throw error;
  }
}

async function find(
  { host, request, signal, work }: ImportJob,
  source: CacheSource,
  platform: Platform,
): Promise<ReadonlyMap<string, ImportedRecord>> {
  if (source.kind === "elsewhere") return await importCache(source.source, source.digest);
  const { images } = host.engine.runtime;
  const here = request.pull ? undefined : await images.find(source.reference, platform);
  const imported = here && runsOn(platform, normalPlatform(here)) && inlineCacheRecords(await work.base(here.id));
  // An image from another builder has no Skein cache metadata, but the registry may have a cache under that name.
  if (imported && imported.size > 0) return imported;
  const name = withDefaultTag(source.reference);
  const auth = await request.client.registryAuth?.(registryOf(name));
  const there = await images.source(name, { signal, ...(auth && { auth }) });
  return await importCache(there.source, there.top);
}
