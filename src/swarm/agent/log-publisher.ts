/**
 * Publishes service logs. A manager sends a subscription for services, nodes or tasks, and this node streams the logs
 * of its matching tasks, in time order, on one stream per subscription.
 * (SwarmKit: agent/agent.go, worker.go)
 */
import { create } from "@bufbuild/protobuf";
import {
  type LogBroker,
  type LogContext,
  LogContextSchema,
  type LogMessage,
  LogSubscriptionOptionsSchema,
  type SubscriptionMessage,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { type GrpcClient, GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { searchOf } from "../streams/log-search.ts";
import type { RemovedTaskLines, RemovedTaskLogs, TaskLogLine } from "../types.ts";
import type { TaskRunner } from "./task-runner.ts";
import type { Worker } from "./worker.ts";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import type { Clock } from "../../base/time/clock.ts";
import { LogMerger, mergeLimits } from "../streams/log-merger.ts";

export interface LogPublisherOptions {
  readonly broker: GrpcClient<typeof LogBroker>;
  readonly worker: Worker;
  readonly removedTaskLogs?: RemovedTaskLogs | undefined;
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
        .catch((error) => {
          // The reader has left, as it always has when a followed subscription without lines is closed.
          if (grpcCodeOf(error) === status.NOT_FOUND) return;
          log.warn("failed to publish logs", { subscription: message.id, error });
        })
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
  { broker, worker, removedTaskLogs, nodeId, clock, log, signal: session }: LogPublisherOptions,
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

  const write = (source: string, context: LogContext, lines: readonly TaskLogLine[]) => {
    // Build a complete message, so that the protobuf library does not copy it.
    const messageOf = ({ timestamp, stream, data, attrs = [] }: TaskLogLine): LogMessage => ({
      $typeName: "docker.swarmkit.v1.LogMessage",
      context,
      timestamp,
      stream,
      data,
      attrs,
    });
    return merger.write(source, lines.filter(({ data }) => fits(data)).map(messageOf), isHistory(lines));
  };
  const withSource = async (source: string, hasHistory: boolean, read: () => Promise<unknown>) => {
    merger.open(source, hasHistory);
    try {
      await read();
    } catch (error) {
      if (!signal.aborted) log.warn("failed to read a task's logs", { source, error });
    } finally {
      merger.close(source);
    }
  };
  const pump = ({ task: { id: taskId, serviceId }, controller }: TaskRunner, hasHistory: boolean) =>
    withSource(taskId, hasHistory, async () => {
      const context = create(LogContextSchema, { taskId, serviceId, nodeId });
      for await (const lines of controller.logs(logOptions, signal)) await write(taskId, context, lines);
    });
  const pumpSequence = (source: string, sequence: AsyncIterable<RemovedTaskLines>) =>
    withSource(source, true, async () => {
      for await (const { lines, ...task } of sequence)
        await write(source, create(LogContextSchema, { ...task, nodeId }), lines);
    });
  const pumpRemoved = async (logs: RemovedTaskLogs, serviceId: string) => {
    let sequences: Promise<void>[] = [];
    // This source has no lines. It makes the others wait until the sequences are known.
    await withSource(serviceId, true, async () => {
      const found = await logs.read(serviceId, logOptions, signal);
      sequences = found.map((sequence, index) => pumpSequence(`${serviceId}/${index}`, sequence));
    });
    await Promise.all(sequences);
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
    if (logOptions.withRemoved && removedTaskLogs) {
      for (const runner of worker.leavingRunners()) consider(runner, true);
      const { serviceIds = [], nodeIds = [] } = subscription.selector ?? {};
      for (const id of removedTaskLogs.services())
        if (serviceIds.includes(id) || nodeIds.includes(nodeId)) pumps.add(pumpRemoved(removedTaskLogs, id));
    }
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
