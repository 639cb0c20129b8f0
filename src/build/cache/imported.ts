/** The steps that a build may take over from what its client names, told as a step of its own. */
import { messageOf } from "../../base/errors.ts";
import { registryOf } from "../base-image.ts";
import { normalPlatform, type Platform, runsOn } from "../../base/platform.ts";
import { withDefaultTag } from "../../base/image-reference.ts";
import type { BuildJob } from "../run/host.ts";
import type { CacheSource } from "../types.ts";
import { importCache } from "./remote.ts";
import { type ImportedRecord, inlineCacheRecords } from "./inline.ts";

type LendingJob = Pick<BuildJob, "host" | "request" | "signal" | "tell" | "work">;

export async function importedSteps(
  job: LendingJob,
  source: CacheSource,
  platform: Platform,
): Promise<ReadonlyMap<string, ImportedRecord>> {
  const { host, tell } = job;
  const name = source.kind === "image" ? source.reference : source.name;
  const step = `importing cache manifest from ${name}`;
  tell({ kind: "steps", steps: [{ id: step, name: step, inputs: [] }] });
  tell({ kind: "started", step, at: host.now() });
  try {
    const lent = await find(job, source, platform);
    tell({ kind: "ended", step, at: host.now(), cached: false });
    return lent;
  } catch (error) {
    tell({ kind: "ended", step, at: host.now(), cached: false, error: messageOf(error) });
    throw error;
  }
}

async function find(
  { host, request, signal, work }: LendingJob,
  source: CacheSource,
  platform: Platform,
): Promise<ReadonlyMap<string, ImportedRecord>> {
  if (source.kind === "elsewhere") return await importCache(source.source, source.digest);
  const { images } = host.engine.runtime;
  const here = request.pull ? undefined : await images.find(source.reference, platform);
  const lent = here && runsOn(platform, normalPlatform(here)) && inlineCacheRecords(await work.base(here.id));
  // One that was made elsewhere says nothing of its steps; there may be a cache of that name.
  if (lent && lent.size > 0) return lent;
  const name = withDefaultTag(source.reference);
  const auth = await request.client.registryAuth?.(registryOf(name));
  const there = await images.source(name, { signal, ...(auth && { auth }) });
  return await importCache(there.source, there.top);
}
