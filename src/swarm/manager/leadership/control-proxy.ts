/**
 * What users ask of any manager: it reads its own copy of the store; what has to be written, and logs, the one that leads
 * does, wherever it is.
 */
import type { Duplex } from "node:stream";
import { type LogMessage, Logs } from "#proto/docker/swarmkit/logbroker_pb.js";
import { Hosts } from "#proto/skein/swarm/hosts_pb.js";
import { Managers, type WriteRequest } from "#proto/skein/swarm/managers_pb.js";
import { orAbort } from "../../../base/async.ts";
import { type Clock, timeLimit } from "../../../base/time/clock.ts";
import { connectionPair } from "../../../base/net/connection-pair.ts";
import { GrpcError, grpcCodeOf, status } from "../../../base/grpc/grpc.ts";
import { joinCall } from "../../grpc-tunnel.ts";
import { OutcomeUnknown } from "../../store/backend.ts";
import type { ObjectStore } from "../../store/store.ts";
import type { ControlApi } from "../../types.ts";
import { createControl } from "../control/control.ts";
import { LogDeduplicator } from "../logs/log-dedup.ts";
import { LogBroker, selectedTasks } from "../logs/log-broker.ts";
import type { StoreMaintenance } from "../store-maintenance.ts";
import { type ReadBarrierOptions, readBarrier } from "./read-barrier.ts";
import { isNoLeader, noLeader, resultUnavailable } from "./errors.ts";
import type { Leadership } from "./leadership.ts";
import type { LeaderLink } from "./leader-link.ts";
import type { LeaderWatch } from "./leader-watch.ts";
import { forwardedWrites, writeError } from "./writes.ts";

const WRITE_MS = 20_000;

export interface ControlProxyOptions extends ReadBarrierOptions {
  readonly store: ObjectStore;
  readonly clusterId: string;
  readonly lead: Leadership;
  readonly link: LeaderLink;
  readonly standing: Pick<LeaderWatch, "look">;
  readonly upkeep: Pick<StoreMaintenance, "refusal" | "warning">;
  /** What is wrong with other managers. */
  readonly faults: () => string[];
  readonly clock: Clock;
}

export function createControlProxy(options: ControlProxyOptions): ControlApi {
  const read = createReads(options);
  const forwarded = forwardedWrites((request) => sendWrite(options, request), read);
  const writes = Object.fromEntries(
    (Object.keys(forwarded) as (keyof typeof forwarded)[]).map((name) => [
      name,
      async (...given: never[]) => {
        // What is there can be changed and removed, or nobody could make room.
        const full = name.startsWith("create") ? options.upkeep.refusal : undefined;
        if (full) throw full;
        const here = await whoWrites(options);
        const act = (here ?? forwarded)[name] as (...given: never[]) => Promise<unknown>;
        return act(...given);
      },
    ]),
  ) as typeof forwarded;
  return {
    ...read,
    ...writes,
    catchUp: (signal) => readBarrier(options, signal),
    isLeader: () => options.lead.reign !== undefined,
    warnings: () => [options.upkeep.warning ?? [], options.faults().map((fault) => `WARNING: ${fault}`)].flat(),
    logs: (selector, wanted, signal) => logs(options, selector, wanted, signal),
    connect: (nodeId, signal) => connect(options, nodeId, signal),
  };
}

function createReads({ clock, clusterId, store }: ControlProxyOptions): ControlApi {
  const nobody = { caller: () => undefined, require: () => ({ cn: "", ou: "", o: "" }), isDemoted: () => false };
  const unused = new LogBroker(store, nobody, clock);
  unused.close();
  return createControl({
    ...{ store, clusterId, clock },
    allocated: () => {
      throw noLeader();
    },
    authorities: { reachable: () => Promise.reject(noLeader()), crossSign: () => Promise.reject(noLeader()) },
    logs: unused,
    connect: () => Promise.reject(noLeader()),
    underFreshKey: () => Promise.reject(noLeader()),
  });
}

/** Waits for a leader to be there; throws Docker's words when there is none for too long. */
async function awaitLeader({ lead, link, looks, refusal, standing }: ControlProxyOptions): Promise<void> {
  // One that is frozen or cut off keeps its connections: what is sent to it after its successor is known would be lost.
  if (!lead.reign) await standing.look();
  for (;;) {
    if (lead.reign || (await link.answering())) return;
    const refused = refusal();
    if (refused) throw refused;
    await looks.next();
  }
}

/** This manager's own control when a quorum says that it leads; undefined when another does. */
async function whoWrites(options: ControlProxyOptions): Promise<ControlApi | undefined> {
  const { lead, looks } = options;
  for (;;) {
    await awaitLeader(options);
    const { reign } = lead;
    if (!reign || (await lead.confirm())) return reign?.control;
    await looks.next();
  }
}

async function sendWrite(options: ControlProxyOptions, request: WriteRequest): Promise<string> {
  const leader = options.link.get();
  if (!leader) throw noLeader();
  const given = { signal: leader.gone, timeoutMs: WRITE_MS };
  const response = await leader.channel
    .client(Managers)
    .write(request, given)
    .catch((error) => {
      if (isNoLeader(error)) throw noLeader();
      if (refusedUnhandled.has(grpcCodeOf(error))) throw error;
      throw new OutcomeUnknown(leader.gone.aborted ? "the leader changed" : "the leader did not respond");
    });
  if (response.error) throw writeError(response.error);
  await seen(options, response.revision);
  return response.id;
}

/** Status codes of calls that never reached the handler, whose own errors are part of the response. */
const refusedUnhandled: ReadonlySet<status | undefined> = new Set([
  status.PERMISSION_DENIED,
  status.UNAUTHENTICATED,
  status.RESOURCE_EXHAUSTED,
  status.UNIMPLEMENTED,
]);

function isLeaderLost(error: unknown): boolean {
  const code = grpcCodeOf(error);
  return code === status.UNAVAILABLE || code === status.CANCELLED || code === status.DEADLINE_EXCEEDED;
}

/** A manager that is demoted or cut off just then never hears of what the leader has done for it. */
async function seen({ clock, store }: ControlProxyOptions, revision: bigint): Promise<void> {
  using limit = timeLimit(clock, WRITE_MS);
  try {
    await orAbort(store.reached(revision), limit.signal);
  } catch {
    throw resultUnavailable("this manager lost contact with the others before it could read the result");
  }
}

type LogsWish = Parameters<ControlApi["logs"]>;

/** What is followed goes on with the next leader. */
async function* logs(
  all: ControlProxyOptions,
  ...[selector, options, signal]: LogsWish
): ReturnType<ControlApi["logs"]> {
  if (!options.follow) {
    if (yield* logsOfLeader(all, selector, options, signal)) return;
    throw new GrpcError(status.UNKNOWN, "warning: incomplete log stream. the leading manager was lost");
  }
  const followed = new LogDeduplicator(options, selectedTasks(all.store.view, selector), all.clock.now());
  for (let isAgain = false; !signal.aborted; isAgain = true) {
    if (isAgain) await all.looks.next();
    const sieve = followed.sieve(isAgain);
    for await (const messages of logsOfLeader(all, selector, isAgain ? followed.again : options, signal)) {
      const news = sieve(messages);
      if (news.length > 0) yield news;
    }
  }
}

/** Ends with false where the way to the leader broke. */
async function* logsOfLeader(
  all: ControlProxyOptions,
  ...[selector, options, signal]: LogsWish
): AsyncGenerator<LogMessage[], boolean> {
  await awaitLeader(all);
  const here = all.lead.reign?.control;
  if (here) {
    yield* here.logs(selector, options, signal);
    return true;
  }
  const leader = all.link.get();
  if (!leader) return false;
  const given = { signal: AbortSignal.any([signal, leader.gone]) };
  try {
    for await (const { messages } of leader.channel.client(Logs).subscribeLogs({ selector, options }, given))
      yield messages;
    return true;
  } catch (error) {
    // ABORTED: from one that led no more, and had passed the call on.
    if (!signal.aborted && (isLeaderLost(error) || grpcCodeOf(error) === status.ABORTED)) return false;
    throw error;
  }
}

/** Nodes listen to the manager that leads. */
async function connect(all: ControlProxyOptions, nodeId: string, signal: AbortSignal): Promise<Duplex> {
  await awaitLeader(all);
  const here = all.lead.reign?.control;
  if (here) return here.connect(nodeId, signal);
  const leader = all.link.get();
  if (!leader) throw noLeader();
  const over = new AbortController();
  const stream = leader.channel.client(Hosts).call({ signal: AbortSignal.any([signal, leader.gone, over.signal]) });
  await stream.write({ id: nodeId });
  const chunks = stream[Symbol.asyncIterator]();
  // Empty: the node has answered. Its refusal is thrown here.
  await chunks.next();
  const [mine, theirs] = connectionPair();
  mine.once("close", () => theirs.destroy());
  const rest = { [Symbol.asyncIterator]: () => chunks };
  const call = { write: stream.write, end: stream.end, ...rest };
  void joinCall(call, theirs)
    .catch(() => {})
    .finally(() => {
      over.abort();
      theirs.destroy();
    });
  return mine;
}
