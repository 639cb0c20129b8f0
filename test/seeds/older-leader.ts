/** Runs the leader of an earlier release in the simulation. */
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Dispatcher } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { forwardedWrites } from "../../src/swarm/manager/membership/leadership/writes.ts";
import type { Entry, StoreBackend } from "../../src/swarm/store/backend.ts";
import { decodeObject, encode } from "../../src/swarm/store/objects.ts";
import { leaderCode } from "../sim/cluster/leader.ts";
import { earlierCheckout } from "../support/earlier-version.ts";
import { VirtualClock } from "../support/virtual-clock.ts";

const files = [
  "store/objects",
  "store/store",
  "manager/serving/dispatcher/dispatcher",
  "manager/deciding/data/moves/mover",
  "manager/host/control-loops",
  "manager/serving/control/control",
];

export const current = leaderCode.next();

/** What `leaderCode.next` must return for a leader of that commit. */
export async function leaderCodeOf(commit: string): Promise<typeof current> {
  const checkout = earlierCheckout(commit);
  const modules = await Promise.all(files.map((file) => import(`${checkout}/src/swarm/${file}.ts`)));
  const older = Object.assign({}, ...modules);
  const olderProtocol = await import(`${checkout}/gen/docker/swarmkit/dispatcher_pb.js`);

  /** The simulated network passes objects. Only decoding gives an older leader's messages the defaults of newer fields. */
  class EncodingDispatcher extends older.Dispatcher {
    handlers() {
      const handlers = super.handlers();
      const encoded = (name: "session" | "assignments") =>
        async function* (...call: unknown[]) {
          const { output } = olderProtocol.Dispatcher.method[name];
          for await (const message of handlers[name](...call))
            yield fromBinary(Dispatcher.method[name].output, toBinary(output, create(output, message)));
        };
      return { ...handlers, session: encoded("session"), assignments: encoded("assignments") };
    }
  }

  /** So does the simulated store. With this, the older leader sees newer fields as unknown ones. */
  function encoding(backend: StoreBackend): StoreBackend {
    const toOlder = (entry: Entry): Entry => {
      const { kind, revision } = entry;
      const stored = entry.object();
      return {
        ...entry,
        object: () => stored && older.decodeObject(kind, encode(kind, stored), revision),
      };
    };
    return {
      load: () => backend.load().then((all) => ({ ...all, entries: all.entries.map(toOlder) })),
      watch: (revision, onEntries) =>
        backend.watch(revision, (entries, ...rest) => onEntries(entries.map(toOlder), ...rest)),
      commit: (writes) =>
        backend.commit(
          writes.map((one) => ({
            ...one,
            object: one.object && decodeObject(one.kind, older.encode(one.kind, one.object), one.base),
          })),
        ),
    };
  }

  let followerStore: unknown;
  const ObjectStore = {
    async open(backend: StoreBackend, clock: never, log: never) {
      followerStore = await current.ObjectStore.open(backend, clock, log);
      return older.ObjectStore.open(encoding(backend), clock, log);
    },
  };

  /** The routes are this version's, so they are a follower's: it reads its own copy of the store, and forwards writes. */
  function createControl(options: object) {
    const leader = older.createControl(options);
    const follower = current.createControl({ ...options, store: followerStore } as never);
    const writes = Object.keys(forwardedWrites(async () => "", follower));
    const forward =
      (name: string) =>
      async (...given: unknown[]) => {
        const result = await leader[name](...given);
        const isService = result?.$typeName === ServiceSchema.typeName;
        return isService ? fromBinary(ServiceSchema, older.encode("service", result)) : result;
      };
    return { ...follower, ...Object.fromEntries(writes.map((name) => [name, forward(name)])) };
  }

  /** Its requests to nodes, to fetch an image and to check a task, carry a task. */
  function startControlLoops(...given: Parameters<typeof current.startControlLoops>) {
    const [store, cluster, clock, log, fetchImage, checkStart, ...rest] = given;
    const encoded =
      (request: typeof fetchImage | typeof checkStart) => (nodeId: string, task: unknown, signal: AbortSignal) =>
        request?.(nodeId, fromBinary(TaskSchema, older.encode("task", task)), signal);
    return older.startControlLoops(store, cluster, clock, log, encoded(fetchImage), encoded(checkStart), ...rest);
  }

  return {
    ...older,
    migrateBeforeTerm: async () => {},
    startControlLoops,
    createControl,
    ObjectStore,
    Dispatcher: EncodingDispatcher,
  };
}

// Timestamps can be encoded only if the wall clock has whole milliseconds, like the real one.
const { now } = VirtualClock.prototype;
VirtualClock.prototype.now = function () {
  return Math.floor(now.call(this));
};
