/**
 * Publishes service logs. A manager sends a subscription for services, nodes or tasks, and this node streams the logs
 * of its matching tasks, in time order, on one stream per subscription.
 * (SwarmKit: agent/agent.go, worker.go)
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
import { type GrpcClient, GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { searchOf } from "../streams/log-search.ts";
import type { TaskLogLine } from "../types.ts";
import type { TaskRunner } from "./task-runner.ts";
import type { Worker } from "./worker.ts";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import type { Clock } from "../../base/time/clock.ts";
import { LogMerger, mergeLimits } from "../streams/log-merger.ts";

export interface LogPublisherOptions {
  readonly broker: GrpcClient<typeof LogBroker>;
  readonly worker: Worker;
  readonly nodeId: string;
  readonly clock: Clock;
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
  { broker, worker, nodeId, clock, log, signal: session }: LogPublisherOptions,
  subscription: SubscriptionMessage,
  closed: AbortSignal,
): Promise<void> {
  const logOptions = subscription.options ?? create(LogSubscriptionOptionsSchema);
  const stream = broker.publishLogs({ signal: session });
  // The call may fail long before it is awaited.
  stream.response.catch(() => {});
  const fits = searchOf(logOptions.search);
  const { follow } = logOptions;
  const merger = new LogMerger(clock, mergeLimits.node[follow ? "followed" : "finite"]);
  const beganAt = clock.now();
  const steadyBeganAt = clock.steady();
  const isHistory = (lines: readonly Pick<TaskLogLine, "timestamp">[]): boolean => {
    const timestamp = lines.at(-1)?.timestamp;
    // After the clock was set back, new lines must not count as history.
    const start = Math.min(beganAt, clock.now() - (clock.steady() - steadyBeganAt));
    return !follow || (timestamp !== undefined && timestampMs(timestamp) < start);
  };
  const failed = new AbortController();
  const signal = AbortSignal.any([closed, failed.signal]);
  const send = async () => {
    for await (const messages of merger)
      await stream.write({ subscriptionId: subscription.id, messages, isHistory: isHistory(messages) });
  };
  const sending = send().catch((error) => {
    failed.abort(error);
    merger.end();
  });

  const pump = async (runner: TaskRunner, hasHistory: boolean) => {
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
    merger.open(taskId, hasHistory);
    try {
      for await (const lines of runner.controller.logs(logOptions, signal)) {
        await merger.write(taskId, lines.filter(({ data }) => fits(data)).map(messageOf), isHistory(lines));
      }
    } catch (error) {
      if (!signal.aborted) log.warn("failed to read a task's logs", { task: taskId, error });
    } finally {
      merger.close(taskId);
    }
  };

  // A followed subscription may outlive any number of tasks, and must not retain them.
  const pumps = new Set<Promise<void>>();
  const seen = new WeakSet<TaskRunner>();
  const consider = (runner: TaskRunner, hasHistory = false) => {
    if (seen.has(runner) || !selects(subscription, runner.task, nodeId)) return;
    seen.add(runner);
    const pumping = pump(runner, hasHistory).finally(() => pumps.delete(pumping));
    pumps.add(pumping);
  };
  const stopWatching = logOptions.follow ? worker.started.on(consider) : () => {};
  try {
    for (const runner of worker.runners()) consider(runner, true);
    if (logOptions.follow) await ended(signal);
    await Promise.all(pumps);
  } finally {
    stopWatching();
    merger.end();
  }
  await sending;
  // If the session has ended, its connection is closed too, and the final message cannot be sent.
  if (session.aborted) return;
  failed.signal.throwIfAborted();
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
  const { promise, resolve } = Promise.withResolvers<void>();
  signal.addEventListener("abort", () => resolve(), { once: true });
  return promise;
}
