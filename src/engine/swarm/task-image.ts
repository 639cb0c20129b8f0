/**
 * Pulls a task's image. A tag may have moved, so the registry is checked at each start, as on Docker nodes; only a
 * digest is immutable. An unresponsive registry does not block a task whose image is already present.
 */
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { orAbort } from "../../base/async.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Images } from "../types.ts";
import { registryAuth } from "./task-io.ts";

/** How long to wait for the registry's first response if the image is already present. */
const REGISTRY_TIMEOUT_MS = 10_000;

/** Whether the reference is a digest or an image id. */
const isPinned = (image: string): boolean => /(^|@)sha256:[0-9a-f]{64}$/.test(image);

interface Host {
  readonly images: Images;
  readonly clock: Clock;
  readonly log: Logger;
}

interface Pull {
  readonly done: Promise<void>;
  readonly stop: AbortController;
  waiting: number;
}

/**
 * Singleflight: pulls in progress by image and credentials, so that tasks that start together share one registry
 * request.
 */
const inFlight = new WeakMap<Images, Map<string, Pull>>();

/**
 * Ensures that the image is present, and current if the registry responds. If it cannot be pulled, throws "No such
 * image".
 */
export async function ensureImage(host: Host, spec: ContainerSpec, signal: AbortSignal): Promise<void> {
  const { images, log } = host;
  const { image } = spec;
  const present = await images.has(image);
  if (present && isPinned(image)) return;
  try {
    await shared(host, spec, present, signal);
  } catch (error) {
    signal.throwIfAborted();
    if (present) {
      log.warn("failed to check the registry; using the local image", { image, error: messageOf(error) });
      return;
    }
    log.error("pulling image failed", { image, error });
    const reference = /[@:][^/]+$/.test(image) ? image : `${image}:latest`;
    throw new SkeinError("notFound", `No such image: ${reference}`, { cause: error });
  }
}

/** Joins or starts a shared pull. It is cancelled when the last task stops waiting. */
async function shared(host: Host, spec: ContainerSpec, present: boolean, signal: AbortSignal): Promise<void> {
  const pulls = inFlight.get(host.images) ?? new Map<string, Pull>();
  inFlight.set(host.images, pulls);
  const key = JSON.stringify([spec.image, spec.pullOptions?.registryAuth ?? ""]);
  let pull = pulls.get(key);
  if (!pull) {
    const stop = new AbortController();
    const done = run(host, spec, present, stop).finally(() => {
      if (pulls.get(key)?.stop === stop) pulls.delete(key);
    });
    done.catch(() => {});
    pull = { done, stop, waiting: 0 };
    pulls.set(key, pull);
  }
  pull.waiting++;
  try {
    await orAbort(pull.done, signal);
  } finally {
    if (--pull.waiting === 0) {
      if (pulls.get(key) === pull) pulls.delete(key);
      pull.stop.abort(new Error("no task is waiting for the image any more"));
    }
  }
}

async function run(host: Host, spec: ContainerSpec, present: boolean, stop: AbortController): Promise<void> {
  const { images, clock } = host;
  const { image, pullOptions } = spec;
  const auth = registryAuth(pullOptions?.registryAuth ?? "");
  const responded = new AbortController();
  if (present) {
    sleep(clock, REGISTRY_TIMEOUT_MS, responded.signal).then(
      () => stop.abort(new Error(`no response from the registry within ${REGISTRY_TIMEOUT_MS / 1000} s`)),
      () => {},
    );
  }
  try {
    for await (const _ of images.pull(image, { ...(auth && { auth }), patient: !present, signal: stop.signal })) {
      responded.abort();
      stop.signal.throwIfAborted();
    }
  } finally {
    responded.abort();
  }
}
