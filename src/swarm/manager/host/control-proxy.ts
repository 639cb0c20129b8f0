/**
 * The control API as served by any manager. Reads use the local copy of the store; writes and logs go to the leader.
 */
import type { Duplex } from "node:stream";
import { type LogMessage, Logs } from "#proto/docker/swarmkit/logbroker_pb.js";
import { Hosts } from "#proto/skein/swarm/hosts_pb.js";
import { Managers, type WriteRequest } from "#proto/skein/swarm/managers_pb.js";
import { orAbort } from "../../../base/async.ts";
import { GrpcError, grpcCodeOf, status } from "../../../base/grpc/grpc.ts";
import { connectionPair } from "../../../base/net/connection-pair.ts";
import { type Clock, timeLimit } from "../../../base/time/clock.ts";
import { joinCall } from "../../streams/grpc-tunnel.ts";
import { NotLeader, OutcomeUnknown } from "../../store/backend.ts";
import type { ObjectStore } from "../../store/store.ts";
import type { ControlApi } from "../../types.ts";
import { createControl } from "../serving/control/control.ts";
import { LogBroker, selectedTasks } from "../serving/logs/log-broker.ts";
import { LogDeduplicator } from "../serving/logs/log-dedup.ts";
import { conflictWarnings } from "../deciding/allocator/conflicts.ts";
import type { StoreMaintenance } from "../membership/store/store-maintenance.ts";
import { awaitDemotion } from "../membership/leadership/demotion.ts";
import { isNoLeader, noLeader, resultUnavailable } from "../membership/leadership/errors.ts";
import type { LeaderLink } from "../membership/leadership/leader-link.ts";
import type { LeaderWatch } from "../membership/leadership/leader-watch.ts";
import type { Leadership } from "../membership/leadership/leadership.ts";
import type { LeaderServices } from "./leader-services.ts";
import { type ReadBarrierOptions, readBarrier } from "../membership/leadership/read-barrier.ts";
import { forwardedWrites, writeError } from "../membership/leadership/writes.ts";

const WRITE_MS = 20_000;

export interface ControlProxyOptions extends ReadBarrierOptions {
  readonly store: ObjectStore;
  readonly nodeId: string;
  readonly clusterId: string;
  readonly leadership: Leadership<LeaderServices>;
  readonly link: LeaderLink;
  readonly leaderWatch: Pick<LeaderWatch, "refresh">;
  readonly maintenance: Pick<StoreMaintenance, "refusal" | "warning">;
  /** The faults of other managers. */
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
        // Updates and removals stay possible in a full store; otherwise users could not free space.
        const full = name.startsWith("create") ? options.maintenance.refusal : undefined;
        if (full) throw full;
        for (;;) {
          const local = await localWriter(options);
          const act = (local ?? forwarded)[name] as (...given: never[]) => Promise<unknown>;
          try {
            return await act(...given);
          } catch (error) {
            if (!(error instanceof NotLeader)) throw error;
          }
          await options.leaderPoll.next();
        }
      },
    ]),
  ) as typeof forwarded;
  return {
    ...read,
    ...writes,
    removeNode: async (id, force) => {
      // Wait here and not on the leader, which may be the demoted node. No manager sees the end of its own demotion.
      if (id !== options.nodeId) await awaitDemotion(options.store, id, options.clock);
      await writes.removeNode(id, force);
    },
    catchUp: (signal, client) => readBarrier(options, signal, client),
    async catchUpWithLeader(signal) {
      // This fails if the leader changes. The next one waits for all nodes to report again.
      await orAbort(writes.catchUpWithLeader(signal), signal).catch(() => signal.throwIfAborted());
      await localWriter(options);
      await readBarrier(options, signal);
    },
    isLeader: () => options.leadership.leaderServices !== undefined,
    warnings: () =>
      [
        options.maintenance.warning ?? [],
        [...options.faults(), ...conflictWarnings(options.store.view)].map((text) => `WARNING: ${text}`),
      ].flat(),
    logs: (selector, logOptions, signal) => logs(options, selector, logOptions, signal),
    connect: (nodeId, signal) => connect(options, nodeId, signal),
  };
}

function createReads({ clock, clusterId, store }: ControlProxyOptions): ControlApi {
  const anonymous = { caller: () => undefined, require: () => ({ cn: "", ou: "", o: "" }), isDemoted: () => false };
  const unused = new LogBroker(store, anonymous, clock);
  unused.close();
  return createControl({
    store,
    clusterId,
    clock,
    allocated: () => {
      throw noLeader();
    },
    authorities: { reachable: () => Promise.reject(noLeader()), crossSign: () => Promise.reject(noLeader()) },
    logs: unused,
    connect: () => Promise.reject(noLeader()),
    underFreshKey: () => Promise.reject(noLeader()),
  });
}

/** Waits for a leader. Throws Docker's error if there has been none for too long. */
async function awaitLeader({ leadership, link, leaderPoll, refusal, leaderWatch }: ControlProxyOptions): Promise<void> {
  // Refresh first: a frozen or partitioned leader keeps its connections open, so requests sent to it after an election
  // would be lost.
  if (!leadership.leaderServices) await leaderWatch.refresh();
  for (;;) {
    if (leadership.leaderServices || (await link.reachable())) return;
    const refused = refusal();
    if (refused) throw refused;
    await leaderPoll.next();
  }
}

/** Returns the local control API if a quorum confirms this manager as leader, or undefined if another manager leads. */
async function localWriter(options: ControlProxyOptions): Promise<ControlApi | undefined> {
  const { leadership, leaderPoll } = options;
  for (;;) {
    await awaitLeader(options);
    const { leaderServices } = leadership;
    if (!leaderServices || (await leadership.confirm())) return leaderServices?.control;
    await leaderPoll.next();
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

/**
 * Waits until the local store has the leader's write. A manager that is demoted or partitioned at that moment never
 * gets it.
 */
async function seen({ clock, store }: ControlProxyOptions, revision: bigint): Promise<void> {
  using limit = timeLimit(clock, WRITE_MS);
  try {
    await orAbort(store.reached(revision), limit.signal);
  } catch {
    throw resultUnavailable("this manager lost contact with the others before it could read the result");
  }
}

type LogsRequest = Parameters<ControlApi["logs"]>;

/** Streams logs through the leader. Followed logs resume on the next leader without repeating lines. */
async function* logs(
  all: ControlProxyOptions,
  ...[selector, options, signal]: LogsRequest
): ReturnType<ControlApi["logs"]> {
  if (!options.follow) {
    if (yield* logsOfLeader(all, selector, options, signal)) return;
    throw new GrpcError(status.UNKNOWN, "warning: incomplete log stream. the leading manager was lost");
  }
  const exists = (id: string) => all.store.view.get("task", id) !== undefined;
  const followed = new LogDeduplicator(options, selectedTasks(all.store.view, selector), all.clock.now(), exists);
  for (let isResumed = false; !signal.aborted; isResumed = true) {
    if (isResumed) await all.leaderPoll.next();
    const filter = followed.createFilter(isResumed);
    for await (const messages of logsOfLeader(all, selector, isResumed ? followed.again : options, signal)) {
      const unseen = filter(messages);
      if (unseen.length > 0) yield unseen;
    }
  }
}

/** Returns false if the connection to the leader was lost. */
async function* logsOfLeader(
  all: ControlProxyOptions,
  ...[selector, options, signal]: LogsRequest
): AsyncGenerator<LogMessage[], boolean> {
  await awaitLeader(all);
  const local = all.leadership.leaderServices?.control;
  if (local) {
    yield* local.logs(selector, options, signal);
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
    // ABORTED comes from a former leader that had forwarded the call.
    if (!signal.aborted && (isLeaderLost(error) || grpcCodeOf(error) === status.ABORTED)) return false;
    throw error;
  }
}

/** Opens a reverse tunnel to a node through the leader, which the nodes are connected to. */
async function connect(all: ControlProxyOptions, nodeId: string, signal: AbortSignal): Promise<Duplex> {
  await awaitLeader(all);
  const local = all.leadership.leaderServices?.control;
  if (local) return local.connect(nodeId, signal);
  const leader = all.link.get();
  if (!leader) throw noLeader();
  const over = new AbortController();
  const stream = leader.channel.client(Hosts).call({ signal: AbortSignal.any([signal, leader.gone, over.signal]) });
  await stream.write({ id: nodeId });
  const chunks = stream[Symbol.asyncIterator]();
  // An empty first chunk means that the node has connected. A refusal is thrown here.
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
