/** What managers and agents retain and rotate. */
import assert from "node:assert/strict";
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  LogSubscriptionOptionsSchema,
  type PublishLogsMessage,
  PublishLogsMessageSchema,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import { ClusterSchema, NodeSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { AsyncQueue, Emitter } from "../../../src/base/async.ts";
import { nullLogger as log } from "../../../src/base/log.ts";
import { serveLogSubscriptions } from "../../../src/swarm/agent/log-publisher.ts";
import { createCsr, createRootCa, signCsr, validityOf, WORKER_OU } from "../../../src/swarm/ca/certificates.ts";
import { createControl } from "../../../src/swarm/manager/serving/control/control.ts";
import { Dispatcher } from "../../../src/swarm/manager/serving/dispatcher/dispatcher.ts";
import { SentLbAttachments } from "../../../src/swarm/manager/serving/dispatcher/lb-attachments.ts";
import { firstKeys, KeyManager } from "../../../src/swarm/manager/membership/keys/network-keys.ts";
import { LogBroker } from "../../../src/swarm/manager/serving/logs/log-broker.ts";
import { Renewer } from "../../../src/swarm/node/renewal.ts";
import { MemoryBackend } from "../../../src/swarm/store/memory-backend.ts";
import { versionOf } from "../../../src/swarm/store/objects.ts";
import { ObjectStore } from "../../../src/swarm/store/store.ts";
import type { VirtualClock } from "../../support/virtual-clock.ts";
import { seeded } from "../gossip/harness.ts";
import { CLUSTER, createWorld, service } from "../swarm/support/world.ts";
import { eventually } from "../../support/wait.ts";
import { type AgingRule, assertRetained, DAY_MS, HOUR_MS, MINUTE_MS } from "./harness.ts";

const identity = () => ({ cn: "n1", ou: WORKER_OU, o: CLUSTER }) as const;
const authority = { caller: identity, require: identity, isDemoted: () => false };

async function storeOf(clock: VirtualClock) {
  const store = await ObjectStore.open(new MemoryBackend(), clock, log);
  const { keys: networkBootstrapKeys, clock: encryptionKeyLamportClock } = firstKeys();
  const fields = { id: CLUSTER, networkBootstrapKeys, encryptionKeyLamportClock };
  await store.update((tx) => tx.create("cluster", create(ClusterSchema, fields)));
  return { store, cluster: () => store.view.get("cluster", CLUSTER) ?? assert.fail("no cluster") };
}

/** A service is updated and its new task crashes, and a short-lived service comes and goes. */
export const taskHistory: AgingRule = async () => {
  const world = await createWorld();
  const { clock, control, store } = world;
  await world.addNode("n1");
  const { id, spec } = await control.createService(service(1));
  assert.ok(spec?.task);
  const { task } = spec;
  return {
    clock,
    everyDays: 5,
    restart: world.elect,
    close: world.close,
    async live(day) {
      const short = await control.createService(service(1));
      const current = control.service(id) ?? assert.fail("no service");
      await control.updateService(
        id,
        versionOf(current),
        { ...spec, task: { ...task, forceUpdate: BigInt(day) } },
        false,
      );
      await world.run(10_000);
      await control.removeService(short.id);
      world.exit(world.running(id)[0]?.id ?? "", 1);
      await world.run(10_000);
      assert.equal(world.running(id).length, 1);
      const ages = store.view.all("task").map((one) => day - Number(one.spec?.forceUpdate));
      if (day >= 10)
        assert.deepEqual(
          ages.sort((a, b) => a - b),
          [0, 0, 5, 5, 10],
        );
    },
  };
};

export const earlierSecrets: AgingRule = async () => {
  const world = await createWorld();
  const { clock, control } = world;
  const annotations = { name: "shop_key", labels: { "com.docker.stack.namespace": "shop" } };
  return {
    clock,
    restart: world.elect,
    close: world.close,
    async live(day) {
      const spec = create(SecretSpecSchema, { annotations, data: Buffer.from(String(day)) });
      const known = control.named("secret", annotations.name);
      await (known ? control.updateSecret(known.id, versionOf(known), spec) : control.createSecret(spec));
      await world.run(3 * MINUTE_MS);
      // A version's 30 days begin when the next day's replaces it.
      assertRetained(
        control.secrets().map((one) => Number(Buffer.from(one.spec?.data ?? []))),
        day,
        30,
        31,
      );
    },
  };
};

/** Every day a node is lost with its task, and is removed once that task is orphaned. */
export const orphansAndRemovedNodes: AgingRule = async ({ clock }) => {
  const { cluster, store } = await storeOf(clock);
  const start = () =>
    new Dispatcher({ store, clusterId: CLUSTER, managerId: "m", managerHost: "192.0.2.1", authority, clock, log });
  const control = createControl({ store, clusterId: CLUSTER, clock } as never);
  let dispatcher = start();
  /** A new leader starts the 24 hours again, as in SwarmKit. */
  let ledSince = 0;
  const lost = new Map<string, number>();
  const removedOn = new Map<string, number>();
  return {
    close: () => dispatcher.close(),
    restart() {
      dispatcher.close();
      dispatcher = start();
      ledSince = clock.steady();
    },
    async live(day) {
      const id = String(day);
      await store.update((tx) => {
        tx.create("node", create(NodeSchema, { id, status: { state: NodeStatus_State.READY } }));
        tx.create("task", create(TaskSchema, { id, nodeId: id, status: { state: TaskState.RUNNING } }));
      });
      dispatcher.left(id, "192.0.2.2:40000");
      lost.set(id, clock.steady());
      for (const ms of [MINUTE_MS, DAY_MS - 2 * MINUTE_MS]) {
        await clock.advanceAsync(ms);
        for (const [one, at] of lost) {
          const isDue = clock.steady() - Math.max(at, ledSince) >= DAY_MS;
          assert.equal(store.view.get("task", one)?.status?.state, isDue ? TaskState.ORPHANED : TaskState.RUNNING);
          if (!isDue) continue;
          await store.update((tx) => tx.remove("task", one));
          await control.removeNode(one, false);
          lost.delete(one);
          removedOn.set(one, day);
        }
      }
      const blacklist = Object.keys(cluster().blacklistedCertificates);
      for (const [one, on] of removedOn) {
        if (day - on < 90) assert.ok(blacklist.includes(one), `node ${one} may join again`);
        else removedOn.delete(one);
      }
      assert.ok(blacklist.length <= removedOn.size + 4, `${blacklist.length} nodes are blacklisted`);
    },
  };
};

export const networkKeys: AgingRule = async ({ clock }) => {
  const { cluster, store } = await storeOf(clock);
  let manager = new KeyManager(store, CLUSTER, clock, log);
  let rotatedAt = clock.steady();
  store.onCommit((changes) => {
    for (const { kind, object, old } of changes) {
      if (kind !== "cluster") continue;
      assert.ok(old);
      const kept = object.networkBootstrapKeys.filter((key) => old.networkBootstrapKeys.includes(key));
      rotations.push([clock.steady() - rotatedAt >= 12 * HOUR_MS, kept.length, object.networkBootstrapKeys.length]);
      rotatedAt = clock.steady();
    }
  });
  const rotations: [isDue: boolean, kept: number, total: number][] = [];
  return {
    close: () => manager.close(),
    restart() {
      manager.close();
      manager = new KeyManager(store, CLUSTER, clock, log);
    },
    async live() {
      const before = cluster().encryptionKeyLamportClock;
      await clock.advanceAsync(DAY_MS - 1);
      assert.ok(cluster().encryptionKeyLamportClock > before, "the keys were not rotated");
      for (const rotation of rotations.splice(0)) assert.deepEqual(rotation, [true, 4, 6]);
    },
  };
};

export const nodeCertificate: AgingRule = async ({ clock }) => {
  const [root, { csrPem }] = [await createRootCa(clock.now()), await createCsr()];
  const sign = async () => validityOf(await signCsr({ ...identity(), root, csrPem, now: clock.now() }));
  let validity = await sign();
  let renewal: Promise<void> | undefined;
  const usedShare = () => (clock.now() - validity.notBefore) / (validity.notAfter - validity.notBefore);
  const renew = async () => {
    assert.ok(usedShare() >= 0.5, "the certificate was renewed early");
    validity = await sign();
    assert.ok(validityOf(root.certPem).notAfter > validity.notAfter);
  };
  const random = seeded(1);
  const start = () => {
    const options = { validity: () => validity, renew: () => (renewal = renew()), unsatisfied: () => false };
    const started = new Renewer({ ...options, clock, log, random });
    started.start();
    return started;
  };
  let renewer = start();
  return {
    close: () => renewer.close(),
    async restart() {
      await renewer.close();
      renewer = start();
    },
    async live() {
      await clock.advanceAsync(1);
      await renewal;
      assert.ok(usedShare() < 0.82, "the certificate was not renewed");
    },
  };
};

/** `docker service logs -f` stays open from the real publisher through the real broker, while tasks come and go. */
export const followedLogs: AgingRule = async ({ clock }) => {
  const TASKS_PER_DAY = 5;
  const { store } = await storeOf(clock);
  const started = new Emitter<unknown>();
  const lines: string[] = [];
  const follow = () => {
    const stop = new AbortController();
    const { signal } = stop;
    const broker = new LogBroker(store, authority, clock);
    const handlers = broker.broker();
    const client = {
      listenSubscriptions: () => handlers.listenSubscriptions(undefined as never, { signal } as never),
      publishLogs() {
        const queue = new AsyncQueue<PublishLogsMessage>();
        const write = async (message: object) => queue.push(create(PublishLogsMessageSchema, message));
        signal.addEventListener("abort", () => queue.end());
        return { write, end: () => queue.end(), response: handlers.publishLogs(queue, { signal } as never) };
      },
    };
    const worker = { started, runners: () => [] };
    serveLogSubscriptions({ broker: client, worker, nodeId: "n1", clock, log, signal } as never).catch(() => {});
    const selector = { serviceIds: ["web"], nodeIds: [], taskIds: [] };
    void (async () => {
      for await (const messages of broker.subscribe(
        selector,
        create(LogSubscriptionOptionsSchema, { follow: true }),
        signal,
      )) {
        for (const { data } of messages) lines.push(String(data));
      }
    })();
    return () => {
      stop.abort();
      broker.close();
    };
  };
  let stop = follow();
  return {
    close: () => stop(),
    restart() {
      stop();
      stop = follow();
    },
    async live(day) {
      const ids = Array.from({ length: TASKS_PER_DAY }, (_, n) => `${day}.${n}`);
      const tasks = ids.map((id) => create(TaskSchema, { id, serviceId: "web", nodeId: "n1" }));
      await store.batch(tasks, (tx, task) => tx.create("task", task));
      await clock.advanceAsync(1);
      for (const task of tasks) {
        async function* logs() {
          yield [{ timestamp: timestampFromMs(clock.now()), stream: 1, data: Buffer.from(task.id) }];
        }
        started.emit({ task, controller: { logs } });
      }
      await clock.advanceAsync(1);
      // Bulk streams take their turns on the real event loop.
      await eventually("the day's lines arrive", () => lines.length >= ids.length);
      await store.batch(ids, (tx, id) => tx.remove("task", id));
      assert.deepEqual(lines.splice(0), ids);
    },
  };
};

/** A Docker node's tasks wait for a load balancer address that never comes. */
export const heldAssignments: AgingRule = ({ clock }) => {
  let sent = new SentLbAttachments();
  return {
    restart() {
      sent = new SentLbAttachments();
    },
    live(day) {
      const task = create(TaskSchema, { id: String(day), networks: [{ network: { id: "full" } }] });
      assert.equal(sent.waitFor(task, clock.steady()), 2_000);
      for (const ms of [2_000, 10_000]) assert.equal(sent.waitFor(task, clock.steady() + ms), 0);
    },
  };
};
