/** `/skein/v1/stacks/NAME`: a stack's deploy lock and its history of releases. */
import { invalid, notFound } from "../../base/errors.ts";
import { bool, list, str, struct } from "../../base/go-json.ts";
import type { LockHolder, LockState, ReleaseList, ReleaseSummary } from "../../base/stacks/types.ts";
import { systemClock } from "../../base/time/clock.ts";
import { isJob } from "../../swarm/manager/common/tasks.ts";
import {
  defaultRollbackTarget,
  saveServices,
  servicesOfStack,
  storeRelease,
  trimReleases,
  wasRolledBack,
} from "../../swarm/releases/history.ts";
import { dropLock, liveLock, requireLock, takeLock } from "../../swarm/releases/lock.ts";
import { type LockRecord, type ReleaseRecord, restorableSpecs, storedReleases } from "../../swarm/releases/records.ts";
import { withdrawnJobs } from "../../swarm/releases/jobs.ts";
import { containerOf } from "../../swarm/specs/image-pin.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { json } from "../http/reply.ts";
import type { ApiRoute } from "../http/router.ts";
import { controlOf, type SwarmApi, swarmRoute } from "./lookup.ts";
import { listVerdicts } from "./verdicts.ts";

const MAX_TEXT_LENGTH = 200;

const lockRequest = struct({ id: str, user: str, action: str, isWaiting: bool, step: str });
const releaseStart = struct({
  lock: str,
  commit: str,
  changed: list(str),
  awaited: list(str),
  stopped: list(struct({ name: str, jobs: list(str) })),
});

export const nowOf = (api: SwarmApi): number => (api.clock ?? systemClock).now();

/** Judges the awaited services as they are now. Undefined while that decides nothing. */
function presentResult(control: ControlApi, stack: string, awaited: readonly string[], now: number) {
  if (servicesOfStack(control, stack).length === 0) return undefined;
  const verdicts = listVerdicts(control, stack, now).services.filter(({ name }) => awaited.includes(name));
  if (verdicts.some(({ state }) => state === "failed")) return "failed";
  return verdicts.every(({ state }) => state === "ready") ? "ready" : undefined;
}

/**
 * The stack's releases. If no client has reported the latest one's result, the services' verdicts give it. A client that
 * still holds its lock may yet take a failure back.
 */
export function judgedReleases(control: ControlApi, stack: string, now: number): ReleaseRecord[] {
  const releases = storedReleases(control, stack);
  const latest = releases.at(-1);
  if (!latest || latest.result === "ready") return releases;
  if (liveLock(control, stack, now)?.id === latest.lock) return releases.with(-1, { ...latest, result: undefined });
  if (latest.result) return releases;
  const result = latest.services ? presentResult(control, stack, latest.awaited, now) : "interrupted";
  return releases.with(-1, { ...latest, result });
}

/** What runs before a stack's first release becomes one too, so that the first can be rolled back. */
function initialRelease(control: ControlApi, stack: string, now: number): ReleaseRecord | undefined {
  const services = servicesOfStack(control, stack);
  if (services.length === 0) return undefined;
  const awaited = services.filter((service) => !isJob(service) && !service.stopped).map(nameOf);
  return {
    number: 1,
    atMs: Math.max(...services.map(({ meta }) => Number(meta?.updatedAt?.seconds ?? 0) * 1000)),
    user: "",
    commit: "",
    lock: "",
    changed: [],
    awaited,
    stopped: [],
    result: presentResult(control, stack, awaited, now) ?? "ready",
    services: saveServices(control, stack),
  };
}

type ReleaseStart = Pick<
  ReleaseRecord,
  "lock" | "commit" | "changed" | "awaited" | "stopped" | "restores" | "excluded"
>;

/** Settles the previous release, and stores the next one before its first change. */
export async function beginRelease(control: ControlApi, stack: string, start: ReleaseStart, now: number) {
  const { user } = requireLock(control, stack, start.lock);
  const previous = judgedReleases(control, stack, now).at(-1) ?? initialRelease(control, stack, now);
  if (previous && !storedReleases(control, stack).at(-1)?.result)
    await storeRelease(control, stack, { ...previous, result: previous.result ?? "interrupted" });
  const commit = start.commit.slice(0, MAX_TEXT_LENGTH);
  const release: ReleaseRecord = { ...start, commit, number: (previous?.number ?? 0) + 1, atMs: now, user };
  await storeRelease(control, stack, release);
  await trimReleases(control, stack);
  return release;
}

export const saveRelease = (control: ControlApi, stack: string, release: ReleaseRecord): Promise<void> =>
  storeRelease(control, stack, { ...release, services: saveServices(control, stack) });

const holderOf = ({ user, action, isWaiting, sinceMs }: LockRecord): LockHolder => ({
  user,
  action,
  isWaiting,
  since: sinceMs,
});

export const releaseSummary = (release: ReleaseRecord, releases: readonly ReleaseRecord[]): ReleaseSummary => ({
  number: release.number,
  at: release.atMs,
  user: release.user,
  commit: release.commit,
  changed: release.changed,
  result: release.result ?? "deploying",
  ...(release.restores && { restores: release.restores.number }),
  ...(release.excluded?.length && { excluded: release.excluded }),
  isRolledBack: wasRolledBack(release, releases),
  isRestorable: release.services !== undefined,
  images: [...new Set(restorableSpecs(release).flatMap(({ task }) => containerOf(task)?.image ?? []))],
});

export function stackReleaseRoutes(api: SwarmApi): ApiRoute[] {
  return [
    // Takes or renews the lock that lets one deploy of a stack run at a time, or names its holder.
    swarmRoute("POST", "/skein/v1/stacks/:name/lock", async (request) => {
      const given = await request.json(lockRequest);
      if (given.id === "" || [given.id, given.user, given.action].some(({ length }) => length > MAX_TEXT_LENGTH))
        throw invalid(`a lock needs an ID, and texts of at most ${MAX_TEXT_LENGTH} characters`);
      const holder = await takeLock(controlOf(api), request.params.name, given, nowOf(api));
      return json({ ...(holder && { holder: holderOf(holder) }) } satisfies LockState);
    }),

    // Gives up the lock with this `id`.
    swarmRoute("DELETE", "/skein/v1/stacks/:name/lock", async ({ query }) => {
      await dropLock(controlOf(api), query.string("id"), nowOf(api));
      return json({} satisfies LockState);
    }),

    // A stack's releases, newest first, and who is deploying it.
    swarmRoute("GET", "/skein/v1/stacks/:name/releases", async ({ params: { name } }) => {
      const control = controlOf(api);
      const releases = judgedReleases(control, name, nowOf(api));
      const latest = releases.at(-1);
      const lock = liveLock(control, name, nowOf(api));
      if (!latest && !lock && servicesOfStack(control, name).length === 0) throw notFound(`stack ${name} not found`);
      // Once a release was seen to be ready, a later crash is not its result. A failed write is repeated next time.
      if (latest?.result === "ready" && !storedReleases(control, name).at(-1)?.result)
        await storeRelease(control, name, latest).catch(() => {});
      const rollbackTarget = defaultRollbackTarget(releases)?.number;
      return json({
        releases: releases.map((release) => releaseSummary(release, releases)).reverse(),
        ...(rollbackTarget !== undefined && { rollbackTarget }),
        withdrawnJobs: withdrawnJobs(control, name, releases),
        ...(lock && { holder: holderOf(lock) }),
      } satisfies ReleaseList);
    }),

    // Begins a release. The caller must hold the lock.
    swarmRoute("POST", "/skein/v1/stacks/:name/releases", async (request) => {
      const start = await request.json(releaseStart);
      const { number } = await beginRelease(controlOf(api), request.params.name, start, nowOf(api));
      return json({ number });
    }),

    // Reports a release's `state`: `applied`, which saves the stack's specs, and then `ready` or `failed`.
    swarmRoute("POST", "/skein/v1/stacks/:name/releases/:number", async (request) => {
      const control = controlOf(api);
      const { name, number } = request.params;
      const { lock, state } = await request.json(struct({ lock: str, state: str }));
      if (state !== "applied" && state !== "ready" && state !== "failed") throw invalid(`invalid state: ${state}`);
      requireLock(control, name, lock);
      const release = storedReleases(control, name).find((it) => String(it.number) === number && it.lock === lock);
      if (!release) throw notFound(`release ${number} of ${name} not found`);
      if (state === "applied") await saveRelease(control, name, release);
      else await storeRelease(control, name, { ...release, result: state });
      return json({ number: release.number });
    }),
  ];
}
