/** Leadership passes back and forth between this version and 0.3.0, in the middle of each kind of replacement. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Dispatcher } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { forwardedWrites } from "../../src/swarm/manager/leadership/writes.ts";
import type { Entry, StoreBackend } from "../../src/swarm/store/backend.ts";
import { decodeObject, encode } from "../../src/swarm/store/objects.ts";
import { leaderCode } from "../sim/cluster/leader.ts";
import type { Scenario, Step } from "../sim/scenario/types.ts";
import type { Definition } from "../sim/scenario/workload.ts";
import { simulate } from "../sim/simulate.ts";
import { earlierCheckout } from "../support/earlier-version.ts";
import { VirtualClock } from "../support/virtual-clock.ts";

const files = [
  "store/objects",
  "store/store",
  "manager/dispatcher/dispatcher",
  "manager/volume-moves/mover",
  "manager/control-loops",
  "manager/control/control",
];
const checkout = earlierCheckout("08460eeb");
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
    return { ...entry, object: () => stored && older.decode(kind, encode(kind, stored), revision) };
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

const current = leaderCode.next();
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
  return { ...follower, ...Object.fromEntries(writes.map((name) => [name, leader[name]])) };
}

const versions = [current, { ...older, createControl, ObjectStore, Dispatcher: EncodingDispatcher }];

// Timestamps can be encoded only if the wall clock has whole milliseconds, like the real one.
const { now } = VirtualClock.prototype;
VirtualClock.prototype.now = function () {
  return Math.floor(now.call(this));
};

const web: Definition = { replicas: 4, healthCheck: true, delay: 3 };
const release = (change: Definition = {}): Step => ({ do: "edit and deploy", service: "a", change });
const failing = release({ program: "crashes while starting", onFailure: "rollback" });
const drain: Step = { do: "drain", host: "w1" };

/** The elections begin during the last step. `result` is a line of the event log. */
const cases: Record<string, Pick<Scenario, "stack" | "steps"> & { result: RegExp }> = {
  "a stop-first update": { stack: { a: web }, steps: [release()], result: /update completed/ },
  "a start-first update": {
    stack: { a: { ...web, startFirst: true } },
    steps: [release()],
    result: /update completed/,
  },
  "a failing update": { stack: { a: web }, steps: [failing], result: /rollback completed/ },
  "an update that waits": {
    stack: { a: web, b: { ...web, after: true } },
    steps: [{ do: "edit all and deploy" }],
    result: /app_b: update \w+ update completed/,
  },
  "a stop-first drain": { stack: { a: { ...web, replicas: 9 } }, steps: [drain], result: /drain reports.*succeeded/ },
  "a start-first drain": {
    stack: { a: { ...web, replicas: 9, startFirst: true } },
    steps: [drain],
    result: /drain reports.*succeeded/,
  },
  "a rebalance": {
    stack: { a: { ...web, replicas: 6 } },
    steps: [drain, { do: "activate", host: "w1" }, { do: "rebalance" }],
    // 0.3.0 begins a move before the nodes have reconnected, and cancels it if the task's own node is back first.
    result: /rebalance reports.*"moved".*(succeeded|the chosen node can no longer take it)/,
  },
  "a volume move": {
    stack: { a: { mount: "volume", stay: true, grace: 10 } },
    steps: [{ do: "move", service: "a" }],
    result: /COMMITTED/,
  },
};

for (const [name, { stack, steps, result }] of Object.entries(cases)) {
  test(`${name} keeps every invariant and ends`, async (t) => {
    let term = 0;
    t.mock.method(leaderCode, "next", () => versions[term++ % 2]);
    for (const first of [0, 1]) {
      for (const [seed, wait] of [0, 0.5, 2, 4].entries()) {
        term = first;
        const elections: Step[] = Array(4).fill({ fault: "leader change", wait: 4 + wait });
        const begun = steps.map((step) => (step === steps.at(-1) ? { ...step, wait } : step));
        // The older leader waits for no proof.
        const ignored = ["anUnprovenVersionGetsOneBatch"];
        const { violations, log } = await simulate({ seed, stack, steps: [...begun, ...elections] }, ignored);
        assert.deepEqual(violations, []);
        assert.equal(term - first, 5, "five leaders");
        assert.ok(
          log.some((line) => result.test(line)),
          log.slice(-20).join("\n"),
        );
      }
    }
  });
}
