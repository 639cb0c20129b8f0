/**
 * What the managers store of a stack's deploys: one internal secret for each release, and one for the lock. They are
 * secrets because specs contain variables and registry credentials. A release is gzipped JSON, and the lock is JSON.
 */
import { gunzipSync, gzipSync } from "node:zlib";
import { fromBinary, toBinary } from "@bufbuild/protobuf";
import * as z from "zod";
import { type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { memoize } from "../../base/collections/memo.ts";
import { isJob } from "../manager/common/tasks.ts";
import { scheduleOf } from "../manager/deciding/jobs/record.ts";
import type { InternalSecret } from "../store/internal-secrets.ts";

const RELEASE_PREFIX = "releases/";
export const LOCK_PREFIX = "deploy-locks/";

const savedService = z.looseObject({
  /** A `ServiceSpec` in base64, which refers to its networks by name. */
  spec: z.string(),
  /** The number of a job's latest run. */
  run: z.number().optional(),
});

const releaseRecord = z.looseObject({
  number: z.number(),
  atMs: z.number(),
  user: z.string(),
  commit: z.string(),
  /** The ID of the lock under which it was made. */
  lock: z.string(),
  changed: z.array(z.string()),
  /** The services whose verdicts decide the result. */
  awaited: z.array(z.string()),
  /** The services that the deploy stops, and the jobs during which they must not run. */
  stopped: z.array(z.object({ name: z.string(), jobs: z.array(z.string()) })),
  /** Set for a rollback. It is partial if it named its services. */
  restores: z.object({ number: z.number(), isPartial: z.boolean() }).optional(),
  /** The services that a rollback has left on a later release by the user's choice. */
  excluded: z.array(z.string()).optional(),
  /** `interrupted`: the client ended while it applied the changes, or the next release began before a result. */
  result: z.enum(["ready", "failed", "interrupted"]).optional(),
  /** All of the stack's services after the changes. Absent before that, and once the release is too old. */
  services: z.array(savedService).optional(),
});
export type ReleaseRecord = z.infer<typeof releaseRecord>;
export type SavedService = z.infer<typeof savedService>;

const lockRecord = z.looseObject({
  id: z.string(),
  user: z.string(),
  action: z.string(),
  isWaiting: z.boolean(),
  sinceMs: z.number(),
  renewedMs: z.number(),
});
export type LockRecord = z.infer<typeof lockRecord>;

export interface ReleaseSource {
  internalSecrets(prefix: string): readonly InternalSecret[];
}

/** The names of secrets ignore case, and those of stacks do not. */
const keyOf = (stack: string): string => Buffer.from(stack).toString("hex");
export const releaseRecordName = (stack: string, number: number | ""): string =>
  `${RELEASE_PREFIX}${keyOf(stack)}/${number}`;
export const lockRecordName = (stack: string): string => LOCK_PREFIX + keyOf(stack);

export const encodeRelease = (release: ReleaseRecord): Uint8Array => gzipSync(JSON.stringify(release));
const decodeRelease = memoize((data: Uint8Array) => releaseRecord.parse(JSON.parse(gunzipSync(data).toString())));
export const decodeLock = (data: Uint8Array): LockRecord => lockRecord.parse(JSON.parse(Buffer.from(data).toString()));

export const encodeSavedSpec = (spec: ServiceSpec): string =>
  Buffer.from(toBinary(ServiceSpecSchema, spec)).toString("base64");
export const savedSpec = memoize(({ spec }: SavedService) =>
  fromBinary(ServiceSpecSchema, Buffer.from(spec, "base64")),
);

/** Oldest first. */
export const storedReleases = (source: ReleaseSource, stack: string): ReleaseRecord[] =>
  source
    .internalSecrets(releaseRecordName(stack, ""))
    .map(({ data }) => decodeRelease(data))
    .sort((first, second) => first.number - second.number);

/** The specs that a rollback may restore. Of the jobs, it restores only those that no update runs. */
export const restorableSpecs = (release: ReleaseRecord): ServiceSpec[] =>
  (release.services ?? []).map(savedSpec).filter((spec) => !isJob({ spec }) || scheduleOf(spec));

export const allReleases = (source: ReleaseSource): ReleaseRecord[] =>
  source.internalSecrets(RELEASE_PREFIX).map(({ data }) => decodeRelease(data));

/** The specs of all stacks' releases, whose secrets, configs and images must survive pruning. */
export const retainedSpecs = (source: ReleaseSource): ServiceSpec[] => allReleases(source).flatMap(restorableSpecs);
