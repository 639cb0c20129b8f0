/**
 * The image of a task. A tag may have moved since it was pulled, so the registry is asked at each start, as by Docker's
 * nodes; only a digest names the same image for ever. A registry that does not answer stops no task whose image is here.
 */
import type { ContainerSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { orAbort } from "../../base/async.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import type { Images } from "../types.ts";
import { registryAuth } from "./task-io.ts";

/** How long a registry may be silent while the image of yesterday is here. */
const PATIENCE_MS = 10_000;

/** By digest, or by the image's own id. */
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

/** Pulls under way, by image and credentials: thirty tasks that start together are one question to the registry. */
const underWay = new WeakMap<Images, Map<string, Pull>>();

/** Present and up to date, as far as the registry says. Where there is none to be had the message is that of the missing image. */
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
      log.warn("a registry was not to be asked: the image that is here is used", { image, error: messageOf(error) });
      return;
    }
    log.error("pulling image failed", { image, error });
    const reference = /[@:][^/]+$/.test(image) ? image : `${image}:latest`;
    throw new SkeinError("notFound", `No such image: ${reference}`, { cause: error });
  }
}

/** Ends with the last task that waits for it. */
async function shared(host: Host, spec: ContainerSpec, present: boolean, signal: AbortSignal): Promise<void> {
  const pulls = underWay.get(host.images) ?? new Map<string, Pull>();
  underWay.set(host.images, pulls);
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
      pull.stop.abort(new Error("nobody waits for the image any more"));
    }
  }
}

async function run(host: Host, spec: ContainerSpec, present: boolean, stop: AbortController): Promise<void> {
  const { images, clock } = host;
  const { image, pullOptions } = spec;
  const auth = registryAuth(pullOptions?.registryAuth ?? "");
  const answered = new AbortController();
  if (present) {
    sleep(clock, PATIENCE_MS, answered.signal).then(
      () => stop.abort(new Error(`no answer from the registry within ${PATIENCE_MS / 1000} s`)),
      () => {},
    );
  }
  try {
    for await (const _ of images.pull(image, { ...(auth && { auth }), patient: !present, signal: stop.signal })) {
      answered.abort();
      stop.signal.throwIfAborted();
    }
  } finally {
    answered.abort();
  }
}
