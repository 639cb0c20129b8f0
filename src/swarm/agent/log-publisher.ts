/**
 * Service logs: a manager asks for the logs of services, nodes or tasks (a subscription); this node answers with
 * what its own tasks have. One publishing stream per subscription. (SwarmKit: agent/agent.go, worker.go)
 */
import { create } from "@bufbuild/protobuf";
import {
  type LogBroker,
  LogContextSchema,
  type LogMessage,
  LogSubscriptionOptionsSchema,
  type SubscriptionMessage,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { deferred, Mutex } from "../../base/async.ts";
import { type GrpcClient, GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { searchOf } from "../log-search.ts";
import type { TaskLogLine } from "../types.ts";
import type { TaskRunner } from "./task-runner.ts";
import type { Worker } from "./worker.ts";

/** Lines that are ready together travel together. A manager takes 1 MiB at most, and holds sixteen parcels that nobody reads yet. */
const PARCEL_BYTES = 32 * 1024;
/** On the wire beside the texts: three ids and a time. */
const PER_LINE = 112;
const PER_ATTRIBUTE = 8;

export interface LogPublisherOptions {
  readonly broker: GrpcClient<typeof LogBroker>;
  readonly worker: Worker;
  readonly nodeId: string;
  readonly log: Logger;
  readonly signal: AbortSignal;
}

/**
 * Serves subscriptions until aborted. Rejects when the stream of subscriptions breaks; a manager that does not
 * know the call (UNIMPLEMENTED) is tolerated by waiting for ever.
 */
export async function serveLogSubscriptions(options: LogPublisherOptions): Promise<never> {
  const { broker, log, signal } = options;
  const active = new Map<string, AbortController>();
  try {
    for await (const message of broker.listenSubscriptions({}, { signal })) {
      if (message.close) {
        active.get(message.id)?.abort(new Error("the subscription was closed"));
        continue;
      }
      if (active.has(message.id)) continue;
      const abort = new AbortController();
      active.set(message.id, abort);
      publish(options, message, AbortSignal.any([signal, abort.signal]))
        .catch((error) => log.warn("publishing logs ended early", { subscription: message.id, error }))
        .finally(() => active.delete(message.id));
    }
    throw new GrpcError(status.ABORTED, "the managers ended the stream of log subscriptions");
  } catch (error) {
    if (grpcCodeOf(error) !== status.UNIMPLEMENTED) throw error;
    log.warn("the managers do not collect logs");
    return await new Promise<never>((_, reject) => {
      if (signal.aborted) reject(signal.reason);
      signal.addEventListener("abort", () => reject(signal.reason), { once: true });
    });
  }
}

/** Whether a subscription asks for the logs of this task. */
export function selects(subscription: Pick<SubscriptionMessage, "selector">, task: Task, nodeId: string): boolean {
  const selector = subscription.selector;
  if (!selector || task.spec?.runtime.case === "attachment") return false;
  return (
    selector.taskIds.includes(task.id) ||
    (task.serviceId !== "" && selector.serviceIds.includes(task.serviceId)) ||
    selector.nodeIds.includes(nodeId)
  );
}

async function publish(
  { broker, worker, nodeId, log, signal: session }: LogPublisherOptions,
  subscription: SubscriptionMessage,
  signal: AbortSignal,
): Promise<void> {
  const wanted = subscription.options ?? create(LogSubscriptionOptionsSchema);
  const stream = broker.publishLogs({ signal: session });
  // The call may fail long before it is awaited.
  stream.response.catch(() => {});
  const fits = searchOf(wanted.search);
  const writing = new Mutex();

  const pump = async (runner: TaskRunner) => {
    const { id: taskId, serviceId } = runner.task;
    const context = create(LogContextSchema, { taskId, serviceId, nodeId });
    // Whole, so that it is not made once more on its way.
    const messageOf = ({ timestamp, stream, data, attrs = [] }: TaskLogLine): LogMessage => ({
      $typeName: "docker.swarmkit.v1.LogMessage",
      context,
      timestamp,
      stream,
      data,
      attrs,
    });
    try {
      for await (const lines of runner.controller.logs(wanted, signal)) {
        for (const parcel of parcels(lines.filter(({ data }) => fits(data)))) {
          const messages = parcel.map(messageOf);
          await writing.run(() => stream.write({ subscriptionId: subscription.id, messages }));
        }
      }
    } catch (error) {
      if (!signal.aborted) log.warn("reading a task's logs failed", { task: taskId, error });
    }
  };

  const pumps: Promise<void>[] = [];
  const seen = new Set<TaskRunner>();
  const consider = (runner: TaskRunner) => {
    if (seen.has(runner) || !selects(subscription, runner.task, nodeId)) return;
    seen.add(runner);
    pumps.push(pump(runner));
  };
  const stopWatching = wanted.follow ? worker.started.on(consider) : () => {};
  try {
    for (const runner of worker.runners()) consider(runner);
    if (wanted.follow) await ended(signal);
    await Promise.all(pumps);
  } finally {
    stopWatching();
  }
  // With the session its connection is gone.
  if (session.aborted) return;
  await stream.write({ subscriptionId: subscription.id, close: true });
  stream.end();
  // A real manager ends the call well but without its answer, which grpc-js calls unimplemented.
  await stream.response.catch((error) => {
    if (grpcCodeOf(error) !== status.UNIMPLEMENTED) throw error;
  });
}

function ended(signal: AbortSignal): Promise<void> {
  if (signal.aborted) return Promise.resolve();
  const { promise, resolve } = deferred<void>();
  signal.addEventListener("abort", () => resolve(), { once: true });
  return promise;
}

/** Lines in parts of `PARCEL_BYTES` on the wire, or of one line that is longer. */
function* parcels(lines: readonly TaskLogLine[]): Generator<TaskLogLine[]> {
  let parcel: TaskLogLine[] = [];
  let bytes = 0;
  for (const line of lines) {
    parcel.push(line);
    bytes += PER_LINE + line.data.length;
    for (const { key, value } of line.attrs ?? []) bytes += PER_ATTRIBUTE + Buffer.byteLength(key + value);
    if (bytes < PARCEL_BYTES) continue;
    yield parcel;
    [parcel, bytes] = [[], 0];
  }
  if (parcel.length > 0) yield parcel;
}
