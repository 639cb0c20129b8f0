/**
 * Sends nodes the image downloads and start checks that `fetch-first.ts` plans, and keeps the results in memory for the
 * service's next plan.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { messageOf, SkeinError } from "../../../../base/errors.ts";
import type { Logger } from "../../../../base/log.ts";
import { type Clock, sleep } from "../../../../base/time/clock.ts";
import { containerOf } from "../../../specs/image-pin.ts";
import { checkKey, imageKeyOf, type ImageRequest, type FetchResult } from "../plan/fetching/fetch-rules.ts";

/** A prefetch begins only while its service and its node have fewer requests than this. */
const MAX_PREFETCHES = { perService: 4, perNode: 2 };
/** Requests may use at most half of a node's reverse tunnels. */
const MAX_REQUESTS_PER_NODE = 32;
/**
 * The limit of attempts for one download. An unresponsive node is normally marked as down long before it is reached.
 */
const MAX_ATTEMPTS = 30;
const RETRY_MS = 1_000;
/** How long a start check is retried, which lets a node open its tunnels to a new leader. After that it is skipped. */
const CHECK_PATIENCE_MS = 5_000;
/** A download is cancelled only after this delay, so that a task that has just been created can take it over. */
const CANCEL_DELAY_MS = 2_000;

/** Throws `notFound` if the node cannot get the image. */
export type FetchImage = (nodeId: string, task: Task, signal: AbortSignal) => Promise<void>;

/** Returns the reasons why the task could not start on the node. It downloads nothing. */
export type CheckStart = (nodeId: string, task: Task, signal: AbortSignal) => Promise<string[]>;

interface NodeFetch {
  /** The most recent request for this fetch. */
  request: ImageRequest;
  isListed: boolean;
  wasSent: boolean;
  running: AbortController | undefined;
  result: FetchResult | undefined;
}

const sourceOf = (task: Task): string => `${imageKeyOf(task)} ${containerOf(task.spec)?.pullOptions?.registryAuth}`;
const keyOf = ({ nodeId, task, needsImage, needsCheck }: ImageRequest): string =>
  `${nodeId} ${needsImage && sourceOf(task)} ${needsCheck && checkKey(task)}`;

export class ImageFetches {
  readonly #fetchImage: FetchImage;
  readonly #checkStart: CheckStart;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #onResult: (request: ImageRequest, result: FetchResult) => void;
  readonly #closed = new AbortController();
  readonly #byService = new Map<string, Map<string, NodeFetch>>();
  readonly #runningByNode = new Map<string, number>();

  constructor(
    fetchImage: FetchImage,
    checkStart: CheckStart,
    clock: Clock,
    log: Logger,
    onResult: (request: ImageRequest, result: FetchResult) => void,
  ) {
    this.#fetchImage = fetchImage;
    this.#checkStart = checkStart;
    this.#clock = clock;
    this.#log = log;
    this.#onResult = onResult;
  }

  close(): void {
    this.#closed.abort(new Error("this manager is no longer the leader"));
  }

  /** A result is kept for as long as the plans await it. */
  resultOf(request: ImageRequest): FetchResult | undefined {
    return this.#byService.get(request.task.serviceId)?.get(keyOf(request))?.result;
  }

  /** Replaces a service's requests. A download that is no longer listed continues while any node needs its image. */
  set(serviceId: string, requests: readonly ImageRequest[]): void {
    const fetches = this.#byService.get(serviceId) ?? new Map<string, NodeFetch>();
    for (const fetch of fetches.values()) fetch.isListed = false;
    for (const request of requests) {
      const key = keyOf(request);
      const known = fetches.get(key);
      if (!known) fetches.set(key, { request, isListed: true, wasSent: false, running: undefined, result: undefined });
      else if (!known.isListed || request.isAwaited) Object.assign(known, { request, isListed: true });
    }
    const sources = new Set(requests.map(({ task }) => sourceOf(task)));
    for (const [key, fetch] of fetches) {
      const { isListed, request, running } = fetch;
      if (!isListed || !request.isAwaited) fetch.result = undefined;
      if (isListed || (running && sources.has(sourceOf(request.task)))) continue;
      fetches.delete(key);
      if (running) this.#clock.after(CANCEL_DELAY_MS, () => running.abort(new Error("the image is no longer needed")));
    }
    if (fetches.size > 0) this.#byService.set(serviceId, fetches);
    else this.#byService.delete(serviceId);
    this.#sendDue(fetches);
  }

  #sendDue(fetches: ReadonlyMap<string, NodeFetch>): void {
    if (this.#closed.signal.aborted) return;
    const idle = [...fetches.values()].filter(({ running }) => !running);
    let running = fetches.size - idle.length;
    for (const fetch of idle.filter(({ isListed }) => isListed)) {
      const onNode = this.#runningByNode.get(fetch.request.nodeId) ?? 0;
      const isDue = fetch.request.isAwaited
        ? !fetch.result && onNode < MAX_REQUESTS_PER_NODE
        : !fetch.wasSent && onNode < MAX_PREFETCHES.perNode && running < MAX_PREFETCHES.perService;
      if (!isDue) continue;
      running++;
      void this.#run(fetch);
    }
  }

  async #run(fetch: NodeFetch): Promise<void> {
    const { request } = fetch;
    fetch.running = new AbortController();
    fetch.wasSent = true;
    const signal = AbortSignal.any([fetch.running.signal, this.#closed.signal]);
    this.#count(request.nodeId, 1);
    const result = await this.#send(fetch, signal);
    this.#count(request.nodeId, -1);
    fetch.running = undefined;
    if (result && request.isAwaited && fetch.isListed) {
      fetch.result = result;
      this.#onResult(request, result);
    }
    for (const fetches of this.#byService.values()) this.#sendDue(fetches);
  }

  /** Runs the request's check and download. Returns undefined if the request was withdrawn. */
  async #send(fetch: NodeFetch, signal: AbortSignal): Promise<FetchResult | undefined> {
    const { needsImage, needsCheck } = fetch.request;
    if (!needsCheck) return await this.#fetch(fetch, signal);
    // The first check spares an unfit node the download, and the second one can look into the image.
    const checked = await this.#check(fetch, signal);
    if (!needsImage || !checked || checked.is === "unfit") return checked;
    const fetched = await this.#fetch(fetch, signal);
    return fetched?.is === "present" ? await this.#check(fetch, signal) : fetched;
  }

  async #check(fetch: NodeFetch, signal: AbortSignal): Promise<FetchResult | undefined> {
    const { nodeId, task } = fetch.request;
    const deadline = this.#clock.steady() + CHECK_PATIENCE_MS;
    while (fetch.isListed && !signal.aborted) {
      try {
        const problems = await this.#checkStart(nodeId, { ...task, nodeId }, signal);
        return problems.length > 0 ? { is: "unfit", error: problems.join("; ") } : { is: "present" };
      } catch (error) {
        if (!signal.aborted && this.#clock.steady() >= deadline) {
          const details = { node: nodeId, service: task.serviceId, error: messageOf(error) };
          this.#log.warn("failed to check a task on a node; the update continues without the check", details);
          return { is: "unknown" };
        }
      }
      await sleep(this.#clock, RETRY_MS, signal).catch(() => {});
    }
    return undefined;
  }

  async #fetch(fetch: NodeFetch, signal: AbortSignal): Promise<FetchResult | undefined> {
    const { nodeId, task } = fetch.request;
    for (let attempt = 1; fetch.isListed && !signal.aborted; attempt++) {
      try {
        await this.#fetchImage(nodeId, task, signal);
        return { is: "present" };
      } catch (error) {
        const isMissing = error instanceof SkeinError && ["notFound", "invalid"].includes(error.code);
        if (isMissing) return { is: "missing", error: messageOf(error) };
        if (attempt === MAX_ATTEMPTS) {
          const details = { node: nodeId, service: task.serviceId, error: messageOf(error) };
          this.#log.warn("failed to request an image on a node; its task will fetch it", details);
          return { is: "unknown" };
        }
      }
      await sleep(this.#clock, RETRY_MS, signal).catch(() => {});
    }
    return undefined;
  }

  #count(nodeId: string, change: number): void {
    const running = (this.#runningByNode.get(nodeId) ?? 0) + change;
    if (running > 0) this.#runningByNode.set(nodeId, running);
    else this.#runningByNode.delete(nodeId);
  }
}
