import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { create, toBinary } from "@bufbuild/protobuf";
import {
  type LogAttr,
  LogAttrSchema,
  type LogBroker,
  LogStream,
  LogSubscriptionOptionsSchema,
  PublishLogsMessageSchema,
  type SubscriptionMessage,
  SubscriptionMessageSchema,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import { AsyncQueue, Emitter } from "../../../../src/base/async.ts";
import type { GrpcClient } from "../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { selects, serveLogSubscriptions } from "../../../../src/swarm/agent/log-publisher.ts";
import type { TaskRunner } from "../../../../src/swarm/agent/task-runner.ts";
import type { Worker } from "../../../../src/swarm/agent/worker.ts";
import type { RemovedTaskLogs } from "../../../../src/swarm/types.ts";
import { eventually } from "../../../support/wait.ts";
import { task } from "./support.ts";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { systemClock } from "../../../../src/base/time/clock.ts";

/** A task of which only the logs matter. */
function runner(id: string, serviceId: string, lines: string[], attrs: LogAttr[] = []): TaskRunner {
  const controller = {
    async *logs() {
      yield lines.map((line) => ({
        stream: LogStream.STDOUT,
        data: Buffer.from(line),
        attrs,
        timestamp: timestampFromMs(Number(line) || 0),
      }));
    },
  };
  return { task: task(id, { serviceId }), controller } as unknown as TaskRunner;
}

function serve(runners: TaskRunner[], leaving: TaskRunner[] = [], removedTaskLogs?: RemovedTaskLogs) {
  const subscriptions = new AsyncQueue<SubscriptionMessage>();
  const published: string[] = [];
  const sizes: number[] = [];
  const broker = {
    listenSubscriptions: () => subscriptions,
    publishLogs: () => ({
      async write(message: {
        subscriptionId: string;
        close?: boolean;
        messages?: { context: { taskId: string; serviceId: string; nodeId: string }; data: Uint8Array }[];
      }) {
        const lines = (message.messages ?? []).map(
          ({ context, data }) => `${context.serviceId}/${context.taskId}@${context.nodeId} ${Buffer.from(data)}`,
        );
        sizes.push(toBinary(PublishLogsMessageSchema, create(PublishLogsMessageSchema, message)).length);
        published.push(...lines, ...(message.close ? [`${message.subscriptionId} closed`] : []));
      },
      end: () => published.push("ended"),
      response: Promise.resolve({}),
    }),
  } as unknown as GrpcClient<typeof LogBroker>;
  const worker = { runners: () => runners, leavingRunners: () => leaving, started: new Emitter<TaskRunner>() };
  const abort = new AbortController();
  const served = serveLogSubscriptions({
    broker,
    worker: worker as unknown as Worker,
    removedTaskLogs,
    nodeId: "n1",
    clock: systemClock,
    log: nullLogger,
    signal: abort.signal,
  });
  const subscribe = (id: string, options: { follow?: boolean; close?: boolean; withRemoved?: boolean } = {}) =>
    subscriptions.push(
      create(SubscriptionMessageSchema, {
        id,
        selector: { serviceIds: ["s1"] },
        options: create(LogSubscriptionOptionsSchema, {
          follow: options.follow ?? false,
          withRemoved: options.withRemoved ?? false,
        }),
        close: options.close ?? false,
      }),
    );
  return { abort, published, served, sizes, subscribe, subscriptions, worker };
}

describe("service logs of this node", () => {
  it("are published for the service's local tasks, and the stream is closed", async () => {
    const { published, served, subscribe, subscriptions } = serve([
      runner("t1", "s1", ["a", "b"]),
      runner("t2", "other", ["x"]),
    ]);
    subscribe("sub");
    await eventually("the stream ends", () => published.at(-1) === "ended");
    assert.deepEqual(published, ["s1/t1@n1 a", "s1/t1@n1 b", "sub closed", "ended"]);
    subscriptions.end();
    await assert.rejects(served, /closed the log subscription stream/);
  });

  it("are merged by time", async () => {
    const { published, served, subscribe, subscriptions } = serve([
      runner("t1", "s1", ["2", "3"]),
      runner("t2", "s1", ["1", "4"]),
    ]);
    subscribe("sub");
    await eventually("the stream ends", () => published.at(-1) === "ended");
    assert.deepEqual(published.slice(0, 4), ["s1/t2@n1 1", "s1/t1@n1 2", "s1/t1@n1 3", "s1/t2@n1 4"]);
    subscriptions.end();
    await assert.rejects(served);
  });

  it("include those of removed and leaving tasks, in time order, only on request", async () => {
    async function* sequence(serviceId: string) {
      for (const time of [1, 4]) {
        const line = { stream: LogStream.STDOUT, data: Buffer.from(String(time)), timestamp: timestampFromMs(time) };
        yield { serviceId, taskId: `gone${time}`, slot: 1n, lines: [line] };
      }
    }
    const { published, served, subscribe, subscriptions } = serve(
      [runner("t1", "s1", ["3"])],
      [runner("t2", "s1", ["2"])],
      {
        services: () => ["s1", "other"],
        removeServices() {},
        read: (serviceId) => new Promise((resolve) => setImmediate(resolve, [sequence(serviceId)])),
      },
    );
    subscribe("plain");
    await eventually("the stream ends", () => published.at(-1) === "ended");
    assert.deepEqual(published.splice(0).slice(0, -2), ["s1/t1@n1 3"]);
    subscribe("all", { withRemoved: true });
    await eventually("the stream ends", () => published.at(-1) === "ended");
    assert.deepEqual(published.slice(0, -2), ["s1/gone1@n1 1", "s1/t2@n1 2", "s1/t1@n1 3", "s1/gone4@n1 4"]);
    subscriptions.end();
    await assert.rejects(served);
  });

  it("are sent in batches of 32 KiB, even with short lines and long attributes", async () => {
    const lines = Array<string>(2000).fill("\n");
    const attrs = [create(LogAttrSchema, { key: "label", value: "é".repeat(500) })];
    const { published, served, sizes, subscribe, subscriptions } = serve([
      runner("t".repeat(25), "s1", lines),
      runner("u".repeat(25), "s1", lines, attrs),
    ]);
    subscribe("sub");
    await eventually("the stream ends", () => published.at(-1) === "ended");
    assert.equal(published.length, 4002);
    assert.ok(Math.max(...sizes) < 34 * 1024, `${Math.max(...sizes)} bytes`);
    assert.ok(sizes.length < 100, `${sizes.length} parcels`);
    subscriptions.end();
    await assert.rejects(served);
  });

  it("include new tasks while followed, until the subscription is closed", async () => {
    const { published, subscribe, subscriptions, served, worker } = serve([runner("t1", "s1", ["a"])]);
    subscribe("sub", { follow: true });
    await eventually("the first line", () => published.length > 0);
    worker.started.emit(runner("t2", "s1", ["b"]));
    worker.started.emit(runner("t3", "other", ["x"]));
    await eventually("the second line", () => published.length > 1);
    assert.deepEqual(published, ["s1/t1@n1 a", "s1/t2@n1 b"]);
    subscribe("sub", { close: true });
    await eventually("the stream ends", () => published.at(-1) === "ended");
    assert.deepEqual(published.slice(2), ["sub closed", "ended"]);
    subscriptions.end();
    await assert.rejects(served);
  });

  it("are selected by service, node or task, never of mere attachments", () => {
    const t = task("t1", { serviceId: "s1" });
    const by = (selector: { serviceIds?: string[]; nodeIds?: string[]; taskIds?: string[] }) =>
      create(SubscriptionMessageSchema, { selector });
    assert.ok(selects(by({ serviceIds: ["s1"] }), t, "n1"));
    assert.ok(selects(by({ nodeIds: ["n1"] }), t, "n1"));
    assert.ok(selects(by({ taskIds: ["t1"] }), t, "n1"));
    assert.ok(!selects(by({ serviceIds: ["s2"], nodeIds: ["n2"], taskIds: ["t2"] }), t, "n1"));
    const attachment = task("a1", { spec: { runtime: { case: "attachment", value: {} } } });
    assert.ok(!selects(by({ nodeIds: ["n1"] }), attachment, "n1"));
  });
});
