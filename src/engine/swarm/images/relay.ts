/**
 * Serves nodes' image requests on a manager. It checks that the node has a task with the image, and then sends the
 * image from its own store or relays it from a node that has it. Every manager does this, so a transfer does not depend
 * on the leader.
 */
import type { Socket } from "node:net";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { KeyedSemaphore, orAbort, Semaphore } from "../../../base/async.ts";
import { forbidden, messageOf, notFound, unavailable } from "../../../base/errors.ts";
import { swarmId } from "../../../base/id.ts";
import { parsePlatform } from "../../../base/platform.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import { isImmutable } from "../../../swarm/specs/image-pin.ts";
import type { ControlApi } from "../../../swarm/types.ts";
import { retainedSpecs } from "../../../swarm/releases/records.ts";
import { controlIfAny } from "../../../swarm/optional-control.ts";
import { localBlobs } from "./send.ts";
import type { BlobProvider, ImageHost } from "./types.ts";
import { candidatesFor, entitlingTask, originOf, usesOf } from "./uses.ts";
import { IDLE_TIMEOUT_MS, type Opening, opening, remoteBlobs, serveBlobs, Wire } from "./wire.ts";
import { askNode } from "./survey.ts";
import { nodeNameOf, nodeNameById } from "../../../swarm/status/names.ts";
import { imageCalls } from "../../../swarm/calls/image-calls.ts";
import { encodeCall } from "../../../swarm/calls/node-call.ts";

/** Limits memory use, since each transfer buffers about 2 MiB. Further requests are queued. */
const MAX_TRANSFERS = 8;
/** The sum of these two limits is below `MAX_TRANSFERS`, so one stalled node cannot block all transfers. */
const MAX_PER_RECEIVER = 3;
const MAX_PER_SENDER = 4;
/** This includes queued requests, which stay in the queue even after their connections have closed. */
const MAX_REQUESTS_PER_NODE = 64;
const TIMEOUT_MS = 8_000;
/** How many nodes are asked concurrently whether they have an image. */
const FAN_OUT = 4;

type Fetch = Extract<Opening, { op: "fetch" }>;

interface Source {
  readonly nodeId: string;
  readonly blobs: BlobProvider;
}

export class ImageRelay {
  readonly #host: ImageHost;
  readonly #transfers = new Semaphore(() => MAX_TRANSFERS);
  readonly #byReceiver = new KeyedSemaphore(MAX_PER_RECEIVER);
  readonly #bySender = new KeyedSemaphore(MAX_PER_SENDER);
  readonly #requestCounts = new Map<string, number>();
  /** The connections that sending nodes were asked to open, by token. */
  readonly #expected = new Map<string, { nodeId: string; arrived: (wire: Wire, top: string) => void }>();

  constructor(host: ImageHost) {
    this.#host = host;
  }

  /** Serves one connection from the node `nodeId`. Never rejects. */
  async accept(socket: Socket, nodeId: string): Promise<void> {
    const wire = new Wire(socket, { peerMayWait: false });
    try {
      using _request = this.#countRequest(nodeId);
      const request = await wire.receive(opening);
      if (request.op === "send") {
        const expected = this.#expected.get(request.token);
        if (expected?.nodeId !== nodeId) throw forbidden("no image was requested from this node");
        this.#expected.delete(request.token);
        return expected.arrived(wire, request.top);
      }
      if (request.op === "fetch") await this.#transfer(wire, nodeId, request);
      else if (request.op === "age") await wire.send({ ageMs: await this.#ageOf(request) });
      else {
        const control = await this.#currentControl();
        await wire.send(usesOf(request.images, control.services(), control.tasks(), retainedSpecs(control)));
      }
    } catch (error) {
      await wire.fail(error);
    }
    wire[Symbol.dispose]();
  }

  #countRequest(nodeId: string): Disposable {
    const add = (change: number) => {
      const count = (this.#requestCounts.get(nodeId) ?? 0) + change;
      if (count > MAX_REQUESTS_PER_NODE) throw unavailable("this node has too many open image requests");
      if (count === 0) this.#requestCounts.delete(nodeId);
      else this.#requestCounts.set(nodeId, count);
    };
    add(1);
    return { [Symbol.dispose]: () => add(-1) };
  }

  /**
   * Returns how long ago the deployed image was tagged. If this manager still has that tag, the tag's own time is
   * considered too, because it stays correct if the clock has been changed since the deploy.
   */
  async #ageOf({ id, name, times }: Extract<Opening, { op: "age" }>): Promise<number> {
    const { clock, node, store } = this.#host;
    const recorded = times[node()?.local().nodeId ?? ""];
    if (recorded === undefined) throw unavailable("the manager took no part in the deploy");
    const tagged = await store.tagged(name);
    const isSame = tagged?.variants.some((variant) => variant.id === id);
    return clock.now() - (tagged && isSame ? Math.max(recorded, tagged.taggedMs) : recorded);
  }

  /** Waits until this manager's store is current, because the node may have received its task from the leader first. */
  async #currentControl(): Promise<ControlApi> {
    const control = controlIfAny(this.#host.node());
    if (!control) throw unavailable("the manager cannot read the swarm's state");
    using limit = timeLimit(this.#host.clock, TIMEOUT_MS);
    await control.catchUp(limit.signal).catch((error) => Promise.reject(unavailable(messageOf(error))));
    return control;
  }

  async #transfer(wire: Wire, nodeId: string, request: Fetch): Promise<void> {
    const { clock, log } = this.#host;
    const stopWaiting = clock.every(IDLE_TIMEOUT_MS / 4, () => void wire.send({ wait: true }).catch(() => {}));
    try {
      const control = await this.#currentControl();
      const task = entitlingTask(control, nodeId, request.reference);
      if (!task) throw forbidden(`no task on this node uses the image ${request.reference}`);
      await this.#byReceiver.run(nodeId, async () => {
        if (wire.isClosed) return;
        await this.#withSource(control, task, request, async (source) => {
          stopWaiting();
          const name = nodeNameById(control, source.nodeId);
          await wire.send({ top: source.blobs.top, nodeId: source.nodeId, name });
          await serveBlobs(wire, source.blobs).catch((error) => {
            // Close without sending the error, which the receiver would mistake for part of the blob.
            wire.abort();
            log.warn("an image transfer ended early", {
              image: request.reference,
              from: name,
              error: messageOf(error),
            });
          });
        });
      });
    } finally {
      stopWaiting();
    }
  }

  /**
   * Finds the image locally or on another node, and calls `serve` with that source. Throws `notFound` if no queried
   * node has the image, and `unavailable` if a node that may have it is unreachable.
   */
  async #withSource(control: ControlApi, task: Task, request: Fetch, serve: (source: Source) => Promise<void>) {
    const { reference, platform, skip } = request;
    const self = this.#host.node()?.local().nodeId ?? "";
    const candidates = candidatesFor(task, reference, control.nodes(), control.tasks());
    const mayServe = !skip.includes(self) && (isImmutable(reference) || candidates.some(({ id }) => id === self));
    await using offer = mayServe ? await this.#host.store.offer(reference, parsePlatform(platform)) : undefined;
    if (offer) return await this.#transfers.run(() => serve({ nodeId: self, blobs: localBlobs(offer) }));
    const origin = control.node(originOf(task, reference) ?? "");
    const away = new Set(origin && !candidates.includes(origin) && origin.id !== task.nodeId ? [origin] : []);
    const others = candidates.filter(({ id }) => id !== self && !skip.includes(id));
    const query = encodeCall(imageCalls.holds, { reference, platform });
    const holder = async (node: Node) => {
      const holds = await askNode(this.#host, control, node, query, TIMEOUT_MS).catch(() => {
        away.add(node);
      });
      return holds === true ? node : Promise.reject(notFound(reference));
    };
    for (let at = 0; at < others.length; at += FAN_OUT) {
      const node = await Promise.any(others.slice(at, at + FAN_OUT).map(holder)).catch(() => undefined);
      if (!node) continue;
      const relay = async () => {
        await using source = await this.#connect(control, node, { reference, platform, manager: self });
        await serve(source);
      };
      return await this.#bySender.run(node.id, () => this.#transfers.run(relay));
    }
    if (away.size === 0) throw notFound("no other node has it");
    const names = [...away].map(nodeNameOf).join(", ");
    throw unavailable(`no reachable node has it (unreachable: ${names})`);
  }

  async #connect(
    control: ControlApi,
    node: Node,
    wanted: Record<"reference" | "platform" | "manager", string>,
  ): Promise<Source & AsyncDisposable> {
    const nodeId = node.id;
    const token = swarmId();
    const { promise, resolve } = Promise.withResolvers<Source & AsyncDisposable>();
    const arrived = (wire: Wire, top: string) =>
      resolve({ nodeId, blobs: remoteBlobs(wire, top), [Symbol.asyncDispose]: async () => wire.abort() });
    this.#expected.set(token, { nodeId, arrived });
    using limit = timeLimit(this.#host.clock, TIMEOUT_MS);
    try {
      await askNode(this.#host, control, node, encodeCall(imageCalls.send, { ...wanted, token }), TIMEOUT_MS);
      return await orAbort(promise, limit.signal);
    } catch (error) {
      throw unavailable(`node ${nodeNameOf(node)} failed to send it: ${messageOf(error)}`);
    } finally {
      this.#expected.delete(token);
    }
  }
}
