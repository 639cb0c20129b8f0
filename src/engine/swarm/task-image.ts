/**
 * Provides a task's image. A tag may have moved, so the registry is checked at each start, as on Docker nodes; only a
 * digest is immutable. An unresponsive registry does not block a task whose image is on this node or on another one.
 */
import type { ContainerSpec, RegistryImage } from "#proto/docker/swarmkit/specs_pb.js";
import { orAbort } from "../../base/async.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import { normalise } from "../../base/image-reference.ts";
import type { Logger } from "../../base/log.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { isImmutable } from "../../swarm/specs/image-pin.ts";
import type { Images } from "../types.ts";
import type { FetchRequest } from "./images/fetch.ts";
import type { DeployedRequest, PinnedRequest } from "./images/pinned.ts";
import { withDigest } from "./images/uses.ts";
import { decodeRegistryAuth } from "./task-io.ts";
import { labelValue } from "../../base/labels/values.ts";

/** How long to wait for the registry's first response before a copy of a tag is used, which may be out of date. */
const REGISTRY_TIMEOUT_MS = 10_000;
/** The wait is shorter for a digest, because a copy from another node cannot be out of date. */
const DIGEST_TIMEOUT_MS = 2_000;
/** How long to wait for unreachable nodes. It outlasts a leader election. */
const PEER_PATIENCE_MS = 15_000;

/** Images from the other nodes of the swarm. */
export interface PeerImages {
  /** Returns the id of the image to run. */
  pinned(request: PinnedRequest, signal: AbortSignal): Promise<string>;
  /** Returns the id or repo digest of the image to run. */
  deployed(request: DeployedRequest, signal: AbortSignal): Promise<string>;
  /** Whether this node's image of the tag was never pulled or pushed, and predates the service's last release. */
  isOldBuild(image: string, last: RegistryImage): Promise<boolean>;
  fetch(request: FetchRequest): Promise<void>;
}

interface Host {
  readonly images: Images;
  readonly peerImages: PeerImages;
  readonly clock: Clock;
  readonly log: Logger;
}

interface Job {
  readonly done: Promise<string | undefined>;
  readonly stop: AbortController;
  waiting: number;
}

/** Singleflight: jobs in progress by image and credentials, so that tasks that start together share one download. */
const inFlight = new WeakMap<Images, Map<string, Job>>();

/**
 * Ensures that the image is present, and current if the registry responds. Returns its id or repo digest if the spec's
 * name does not identify it. If it is not available, throws Docker's "No such image", followed by the registry's
 * reason. `labels` are the service's.
 */
export async function ensureImage(
  host: Host,
  spec: ContainerSpec,
  labels: Readonly<Record<string, string>> | undefined,
  signal: AbortSignal,
): Promise<string | undefined> {
  const { images, log, peerImages } = host;
  const { image, imagePin: pin } = spec;
  const source = labelValue(labels, "skein.image.source");
  if (pin) {
    const key = [image, source, ...pin.variants.map(({ id }) => id)];
    return await shared(host, key, signal, (stop) =>
      peerImages.pinned({ image, pin, isStrict: source === "swarm" }, stop),
    );
  }
  const deployed = spec.registryImage?.digest ? spec.registryImage : undefined;
  const exact = deployed?.exact ? withDigest(image, deployed.digest) : undefined;
  const wanted = exact ?? image;
  const isOldBuild = spec.registryImage && !deployed && (await peerImages.isOldBuild(image, spec.registryImage));
  const present = !isOldBuild && (await images.has(wanted));
  if (present && isImmutable(wanted)) return exact;
  const fromPeers = async (stop: AbortSignal) => {
    const request = { image, patienceMs: PEER_PATIENCE_MS };
    if (deployed) return await peerImages.deployed({ ...request, deployed }, stop);
    await peerImages.fetch({ ...request, reference: normalise(image), signal: stop });
    return undefined;
  };
  try {
    const key = [wanted, source, spec.pullOptions?.registryAuth ?? "", deployed?.digest ?? "", `${present}`];
    return await shared(host, key, signal, async (stop) => {
      if (present && !deployed) await refresh(host, spec, stop);
      else if (source === "node") await pull(host, spec, true, stop);
      else {
        const hasDeployed = deployed !== undefined && (await images.has(withDigest(image, deployed.digest)));
        return (await pullOrFetch(host, { ...spec, image: wanted }, !hasDeployed, fromPeers, stop)) ?? exact;
      }
      return undefined;
    });
  } catch (error) {
    signal.throwIfAborted();
    if (present && !deployed) {
      log.warn("failed to check the registry; using the local image", { image, error: messageOf(error) });
      return undefined;
    }
    log.error("pulling image failed", { image, error });
    const reference = /[@:][^/]+$/.test(image) ? image : `${image}:latest`;
    const detail = isOldBuild ? ": the pull failed, and this node has only an old build that was never pushed" : "";
    const missing = `No such image: ${reference}${deployed ? `@${deployed.digest}` : detail}`;
    throw new SkeinError("notFound", `${missing}: ${messageOf(error)}`, { cause: error });
  }
}

/** Joins or starts a shared job. It is cancelled when the last task stops waiting. */
async function shared(
  host: Host,
  identity: readonly string[],
  signal: AbortSignal,
  run: (stop: AbortSignal) => Job["done"],
): Job["done"] {
  const jobs = inFlight.get(host.images) ?? new Map<string, Job>();
  inFlight.set(host.images, jobs);
  const key = JSON.stringify(identity);
  let job = jobs.get(key);
  if (!job) {
    const stop = new AbortController();
    const done = run(stop.signal).finally(() => {
      if (jobs.get(key)?.stop === stop) jobs.delete(key);
    });
    done.catch(() => {});
    job = { done, stop, waiting: 0 };
    jobs.set(key, job);
  }
  job.waiting++;
  try {
    return await orAbort(job.done, signal);
  } finally {
    if (--job.waiting === 0) {
      if (jobs.get(key) === job) jobs.delete(key);
      job.stop.abort(new Error("no task is waiting for the image any more"));
    }
  }
}

async function pull(
  { images }: Host,
  { image, pullOptions }: ContainerSpec,
  patient: boolean,
  signal: AbortSignal,
  onResponse = () => {},
): Promise<void> {
  const auth = decodeRegistryAuth(pullOptions?.registryAuth ?? "");
  for await (const _ of images.pull(image, { ...(auth && { auth }), patient, forTask: true, signal })) {
    onResponse();
    signal.throwIfAborted();
  }
}

/** Pulls a tag that is present, unless the registry does not respond. */
async function refresh(host: Host, spec: ContainerSpec, stop: AbortSignal): Promise<void> {
  const responded = new AbortController();
  const silent = new AbortController();
  sleep(host.clock, REGISTRY_TIMEOUT_MS, responded.signal).then(
    () => silent.abort(new Error(`no response from the registry within ${REGISTRY_TIMEOUT_MS / 1000} s`)),
    () => {},
  );
  try {
    await pull(host, spec, false, AbortSignal.any([stop, silent.signal]), () => responded.abort());
  } finally {
    responded.abort();
  }
}

/**
 * Pulls an image. If the registry fails or does not respond in time, it also fetches from other nodes, and the first
 * success wins. If both fail, it throws the registry's error.
 */
async function pullOrFetch(
  host: Host,
  spec: ContainerSpec,
  patient: boolean,
  fromPeers: (signal: AbortSignal) => Job["done"],
  stop: AbortSignal,
): Job["done"] {
  const { image } = spec;
  const responded = new AbortController();
  const over = new AbortController();
  const signal = AbortSignal.any([stop, over.signal]);
  const pulled = pull(host, spec, patient, signal, () => responded.abort()).then(() => undefined);
  const fetch = async () => {
    const timeoutMs = isImmutable(image) ? DIGEST_TIMEOUT_MS : REGISTRY_TIMEOUT_MS;
    const hasPulled = pulled.then(
      () => true,
      () => false,
    );
    const silence = sleep(host.clock, timeoutMs, AbortSignal.any([signal, responded.signal]));
    const isDone = await Promise.race([
      hasPulled,
      silence.then(
        () => false,
        () => hasPulled,
      ),
    ]);
    if (isDone) return await pulled;
    return await fromPeers(signal).catch((error) => {
      if (!signal.aborted)
        host.log.info("failed to fetch an image from other nodes", { image, error: messageOf(error) });
      throw error;
    });
  };
  try {
    return await Promise.any([pulled, fetch()]).catch(() => pulled);
  } finally {
    over.abort(new Error("the image is no longer awaited"));
  }
}

/**
 * Returns the spec's image if the spec identifies exactly one by ID or digest, and this node has it. A local tag does
 * not count, because it may be out of date.
 */
export async function exactImage({ images }: Host, { image, imagePin }: ContainerSpec): Promise<string | undefined> {
  const [only, another] = imagePin ? imagePin.variants.map(({ id }) => id) : [image].filter(isImmutable);
  return only !== undefined && another === undefined && (await images.has(only)) ? only : undefined;
}
