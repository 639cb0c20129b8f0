/**
 * Publishes service logs. A manager sends a subscription for services, nodes or tasks, and this node streams the logs
 * of its matching tasks, on one stream per subscription. (SwarmKit: agent/agent.go, worker.go)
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
import { searchOf } from "../streams/log-search.ts";
import type { TaskLogLine } from "../types.ts";
import type { TaskRunner } from "./task-runner.ts";
import type { Worker } from "./worker.ts";

/**
 * The target size of a batch of lines. A manager accepts at most 1 MiB per message and buffers sixteen unread batches.
 */
const BATCH_BYTES = 32 * 1024;
/** The wire overhead of a line: three ids and a timestamp. */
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
 * Serves subscriptions until aborted. Rejects if the subscription stream fails. If the manager does not implement the
 * call, it just waits.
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
        .catch((error) => log.warn("failed to publish logs", { subscription: message.id, error }))
        .finally(() => active.delete(message.id));
    }
    throw new GrpcError(status.ABORTED, "the manager closed the log subscription stream");
  } catch (error) {
    if (grpcCodeOf(error) !== status.UNIMPLEMENTED) throw error;
    log.warn("the managers do not collect logs");
    return await new Promise<never>((_, reject) => {
      if (signal.aborted) reject(signal.reason);
      signal.addEventListener("abort", () => reject(signal.reason), { once: true });
    });
  }
}

/** Whether a subscription selects this task. */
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
  const logOptions = subscription.options ?? create(LogSubscriptionOptionsSchema);
  const stream = broker.publishLogs({ signal: session });
  // The call may fail long before it is awaited.
  stream.response.catch(() => {});
  const fits = searchOf(logOptions.search);
  const writing = new Mutex();

  const pump = async (runner: TaskRunner) => {
    const { id: taskId, serviceId } = runner.task;
    const context = create(LogContextSchema, { taskId, serviceId, nodeId });
    // Build a complete message, so that the protobuf library does not copy it.
    const messageOf = ({ timestamp, stream, data, attrs = [] }: TaskLogLine): LogMessage => ({
      $typeName: "docker.swarmkit.v1.LogMessage",
      context,
      timestamp,
      stream,
      data,
      attrs,
    });
    try {
      for await (const lines of runner.controller.logs(logOptions, signal)) {
        for (const batch of batches(lines.filter(({ data }) => fits(data)))) {
          const messages = batch.map(messageOf);
          await writing.run(() => stream.write({ subscriptionId: subscription.id, messages }));
        }
      }
    } catch (error) {
      if (!signal.aborted) log.warn("failed to read a task's logs", { task: taskId, error });
    }
  };

  // A followed subscription may outlive any number of tasks, and must not retain them.
  const pumps = new Set<Promise<void>>();
  const seen = new WeakSet<TaskRunner>();
  const consider = (runner: TaskRunner) => {
    if (seen.has(runner) || !selects(subscription, runner.task, nodeId)) return;
    seen.add(runner);
    const pumping = pump(runner).finally(() => pumps.delete(pumping));
    pumps.add(pumping);
  };
  const stopWatching = logOptions.follow ? worker.started.on(consider) : () => {};
  try {
    for (const runner of worker.runners()) consider(runner);
    if (logOptions.follow) await ended(signal);
    await Promise.all(pumps);
  } finally {
    stopWatching();
  }
  // The connection closed with the session.
  if (session.aborted) return;
  await stream.write({ subscriptionId: subscription.id, close: true });
  stream.end();
  // Docker's managers close the call successfully but without a response message, which grpc-js reports as
  // UNIMPLEMENTED.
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

/** Splits lines into batches of about `BATCH_BYTES` on the wire. A longer line is not split. */
function* batches(lines: readonly TaskLogLine[]): Generator<TaskLogLine[]> {
  let batch: TaskLogLine[] = [];
  let bytes = 0;
  for (const line of lines) {
    batch.push(line);
    bytes += PER_LINE + line.data.length;
    for (const { key, value } of line.attrs ?? []) bytes += PER_ATTRIBUTE + Buffer.byteLength(key + value);
    if (bytes < BATCH_BYTES) continue;
    yield batch;
    [batch, bytes] = [[], 0];
  }
  if (batch.length > 0) yield batch;
}
