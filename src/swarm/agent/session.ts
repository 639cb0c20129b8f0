/**
 * One session with one manager: registration, heartbeats, assignments and log subscriptions. If any of them fails, all
 * are cancelled. (SwarmKit: agent/session.go)
 */
import { once } from "node:events";
import type { DescService } from "@bufbuild/protobuf";
import { durationMs } from "@bufbuild/protobuf/wkt";
import {
  type AgentInstance,
  type AssignmentsMessage,
  Dispatcher,
  type HeartbeatRequest,
  type SessionMessage,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import { LogBroker } from "#proto/docker/swarmkit/logbroker_pb.js";
import { type NodeDescription, NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { Hosts } from "#proto/skein/swarm/hosts_pb.js";
import { orAbort } from "../../base/async.ts";
import { type GrpcClient, GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import type { NodeRemoval } from "../../base/net/removed-node.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { responsiveLimit } from "../../base/time/responsive-time.ts";
import type { Executor, SendDeletedVolumes } from "../types.ts";
import { follows } from "./assignments.ts";
import { serveLogSubscriptions } from "./log-publisher.ts";
import type { StatusUpdate } from "./reporter.ts";
import { type ReverseTunnelOptions, serveReverseTunnels } from "./reverse-tunnel.ts";
import type { Worker } from "./worker.ts";

/** The timeout for a session's first message and for each heartbeat response. */
const RESPONSE_TIMEOUT_MS = 5_000;
/**
 * The timeout for a status report. It is long because a report is acknowledged only once it is on the managers' disks,
 * which may be busy. Heartbeats detect a lost manager sooner.
 */
const REPORT_MS = 60_000;
/** A shorter delay is not worth a warning, even if the manager has asked for an early heartbeat. */
const MIN_LATE_MS = 450;
/** An ID that no session has. A heartbeat with it tests whether the dispatcher responds. */
export const NO_SESSION = "registering";

/** Whether this is the status with which a dispatcher rejects `NO_SESSION` from an authorized node. */
export const isUnknownSession = (code: number | undefined): boolean =>
  code === status.NOT_FOUND || code === status.INVALID_ARGUMENT;

/** A connection that creates gRPC clients, such as the `Channel` of `base/grpc/grpc.ts`. */
export interface Connection {
  client<S extends DescService>(service: S): GrpcClient<S>;
  close(): void;
}

interface SessionOptions {
  readonly connection: Connection;
  /** Opens another connection to the same manager. */
  connect(): Connection;
  readonly description: NodeDescription;
  /** The last session's id, "" at first. */
  readonly sessionId: string;
  readonly instance?: AgentInstance;
  readonly removalKey?: Uint8Array | undefined;
  readonly removedNodes?: readonly NodeRemoval[];
  readonly nodeId: string;
  readonly worker: Worker;
  /** Serves a reverse tunnel from a manager. */
  readonly answer?: Executor["answer"];
  readonly blockedPaths?: Executor["blockedPaths"];
  readonly removedTaskLogs?: Executor["removedTaskLogs"];
  readonly heldNetworks?: () => HeartbeatRequest["heldNetworks"];
  readonly clock: Clock;
  readonly log: Logger;
  /** Aborts the session. */
  readonly signal: AbortSignal;
  /** Called for each session message. The first one means that the node is registered. */
  onMessage(message: SessionMessage, first: boolean): void;
  /** Called on registration. Statuses can be sent until the session closes. */
  onRegistered(session: RegisteredSession): void;
}

export interface RegisteredSession {
  readonly id: string;
  sendUpdates(updates: StatusUpdate[]): Promise<void>;
  readonly sendDeletedVolumes: SendDeletedVolumes;
  readonly connection: Connection;
  /** Aborted when the session closes. A call to a lost manager would otherwise hang. */
  readonly over: AbortSignal;
}

/** Runs a session until it fails, and rejects with the reason. The connection stays open. */
export async function runAgentSession(options: SessionOptions): Promise<never> {
  const { connection, clock, log, nodeId, worker } = options;
  const abort = new AbortController();
  const signal = AbortSignal.any([abort.signal, options.signal]);
  const dispatcher = connection.client(Dispatcher);
  // HTTP/2 sends the data of older streams first, so busy tunnels on the session's connection would starve its heartbeats.
  let tunnels: Connection | undefined;
  const hosts: ReverseTunnelOptions["hosts"] = {
    listen: (request, call) => connection.client(Hosts).listen(request, call),
    answer(call) {
      tunnels ??= options.connect();
      return tunnels.client(Hosts).answer(call);
    },
  };
  try {
    const messages = dispatcher
      .session(
        {
          description: options.description,
          sessionId: options.sessionId,
          instance: options.instance,
          removalKey: options.removalKey,
          removedNodes: [...(options.removedNodes ?? [])],
        },
        { signal },
      )
      [Symbol.asyncIterator]();
    const first = await whileRegistering(dispatcher, clock, messages.next());
    if (first.done) throw new Error("the manager closed the session immediately");
    const id = first.value.sessionId;
    options.onMessage(first.value, true);
    options.onRegistered({
      id,
      connection,
      over: signal,
      sendDeletedVolumes: async (volumes) => {
        const request = { sessionId: id, volumes: [...volumes] };
        await dispatcher.reportDeletedVolumes(request, { signal, timeoutMs: REPORT_MS });
      },
      sendUpdates: async (updates) => {
        try {
          await sendUpdates(dispatcher, id, updates, signal);
        } catch (error) {
          abort.abort(error);
          throw error;
        }
      },
    });
    let { node } = first.value;
    const isShownDown = () => node?.status?.state === NodeStatus_State.DOWN;
    const read = async (): Promise<never> => {
      for (;;) {
        const next = await messages.next();
        if (next.done) throw new GrpcError(status.ABORTED, "the manager closed the session");
        node = next.value.node;
        options.onMessage(next.value, false);
      }
    };
    const parts = [
      read(),
      heartbeats(dispatcher, id, isShownDown, options, signal),
      watchAssignments(dispatcher, id, worker, log, signal),
      serveLogSubscriptions({
        broker: connection.client(LogBroker),
        worker,
        removedTaskLogs: options.removedTaskLogs,
        nodeId,
        clock: options.clock,
        log,
        signal,
      }),
      serveReverseTunnels({ hosts, answer: options.answer, log, signal }),
      aborted(signal),
    ];
    for (const part of parts) part.catch(() => {});
    return await Promise.race(parts);
  } finally {
    abort.abort(new Error("the session is closed"));
    tunnels?.close();
  }
}

/**
 * Sends one heartbeat. Time in which this daemon is stalled does not count towards the timeout, because a new session
 * costs an overloaded host far more than a late response does.
 */
async function heartbeat(
  dispatcher: GrpcClient<typeof Dispatcher>,
  request: Pick<HeartbeatRequest, "sessionId" | "blockedPaths" | "heldNetworks" | "loggedServiceIds">,
  clock: Clock,
  signal: AbortSignal,
) {
  using limit = responsiveLimit(clock, RESPONSE_TIMEOUT_MS);
  return await orAbort(dispatcher.heartbeat(request, { signal }), limit.signal);
}

async function heartbeats(
  dispatcher: GrpcClient<typeof Dispatcher>,
  sessionId: string,
  isShownDown: () => boolean,
  { clock, log, blockedPaths, heldNetworks, removedTaskLogs }: SessionOptions,
  signal: AbortSignal,
): Promise<never> {
  for (;;) {
    const sentAt = clock.steady();
    const request = {
      sessionId,
      blockedPaths: blockedPaths?.() ?? [],
      heldNetworks: heldNetworks?.() ?? [],
      loggedServiceIds: removedTaskLogs?.services() ?? [],
    };
    const { period, removedServiceIds } = await heartbeat(dispatcher, request, clock, signal);
    removedTaskLogs?.removeServices(removedServiceIds);
    const pause = period ? durationMs(period) : RESPONSE_TIMEOUT_MS;
    const receivedAt = clock.steady();
    const warnIfLate = (text: string, ms: number) =>
      ms > Math.max(pause / 2, MIN_LATE_MS) && log.warn(text, { lateMs: Math.round(ms) });
    warnIfLate("slow heartbeat response: the manager, the network or this daemon stalled", receivedAt - sentAt);
    // Measure the period from send to send. With a second of queueing delay, period plus round trip would look like two
    // missed heartbeats.
    const remaining = Math.max(0, pause - (receivedAt - sentAt));
    const wasShownDown = isShownDown();
    // After a freeze, the session may be aborted before the timer fires.
    await sleep(clock, remaining, signal).finally(() =>
      warnIfLate(
        "this daemon stalled; the managers may mark its node as down",
        clock.steady() - receivedAt - remaining,
      ),
    );
    // If a node's previous session expires while the next one registers, Docker's managers accept the heartbeats but
    // leave the node down. Only a registration marks it as ready.
    if (wasShownDown && isShownDown()) throw new Error("the manager accepts heartbeats but shows this node as down");
  }
}

/**
 * Follows the chain of assignment sets. If a message does not apply to the current set, one was missed: the message is
 * still applied, and a new stream fetches the complete set.
 */
async function watchAssignments(
  dispatcher: GrpcClient<typeof Dispatcher>,
  sessionId: string,
  worker: Pick<Worker, "apply">,
  log: Logger,
  signal: AbortSignal,
): Promise<never> {
  for (;;) {
    let held = "";
    const stream = new AbortController();
    const messages: AsyncIterable<AssignmentsMessage> = dispatcher.assignments(
      { sessionId },
      { signal: AbortSignal.any([stream.signal, signal]) },
    );
    try {
      for await (const message of messages) {
        const broken = !follows(held, message);
        held = message.resultsIn;
        await worker.apply(message, signal);
        if (broken) {
          log.warn("missed an assignment message; requesting the complete set", { appliesTo: message.appliesTo });
          break;
        }
      }
    } finally {
      stream.abort();
    }
    signal.throwIfAborted();
    if (held === "") throw new GrpcError(status.ABORTED, "the manager closed the assignment stream");
  }
}

async function sendUpdates(
  dispatcher: GrpcClient<typeof Dispatcher>,
  sessionId: string,
  updates: StatusUpdate[],
  signal: AbortSignal,
): Promise<void> {
  try {
    await dispatcher.updateTaskStatus({ sessionId, updates }, { signal, timeoutMs: REPORT_MS });
  } catch (error) {
    const code = grpcCodeOf(error);
    // The managers have deleted the task.
    if (code === status.NOT_FOUND) return;
    // A single task that is no longer assigned here fails the whole call, so send them one by one.
    if (code !== status.PERMISSION_DENIED) throw error;
    if (updates.length === 1) return;
    for (const update of updates) await sendUpdates(dispatcher, sessionId, [update], signal);
  }
}

/**
 * Waits for a session's first message. A registration waits for the managers' disks, and a node that kept abandoning it
 * would never send a heartbeat, so that Docker's managers would replace its tasks. The wait therefore continues while
 * the leader's dispatcher responds, which it shows by rejecting a heartbeat.
 */
async function whileRegistering<T>(
  dispatcher: GrpcClient<typeof Dispatcher>,
  clock: Clock,
  first: Promise<T>,
): Promise<T> {
  const done = new AbortController();
  const { signal } = done;
  const timeout = async (): Promise<never> => {
    for (let waited = 0; waited < REPORT_MS; waited += RESPONSE_TIMEOUT_MS) {
      await sleep(clock, RESPONSE_TIMEOUT_MS / 2, signal);
      let code: number | undefined;
      dispatcher.heartbeat({ sessionId: NO_SESSION }, { signal }).catch((error) => {
        code = grpcCodeOf(error);
      });
      using limit = responsiveLimit(clock, RESPONSE_TIMEOUT_MS / 2);
      await once(limit.signal, "abort", { signal });
      if (!isUnknownSession(code)) break;
    }
    throw new Error("timed out waiting for the manager to open the session");
  };
  try {
    return await Promise.race([first, timeout()]);
  } finally {
    done.abort();
  }
}

function aborted(signal: AbortSignal): Promise<never> {
  return new Promise((_, reject) => {
    if (signal.aborted) reject(signal.reason);
    else signal.addEventListener("abort", () => reject(signal.reason), { once: true });
  });
}
